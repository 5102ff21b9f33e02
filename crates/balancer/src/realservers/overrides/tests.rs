use std::path::Path;

use failover::cib::{Cib, Document};

use super::*;
use crate::reconcile::state::State;

const FILE: &str = "
[[service]]
name = 'http'
address = '192.0.2.1'
port = 80
forward = 'nat'
monitor = 'none'
realservers = [{ name = 'a', address = '10.0.0.1' }, '10.0.0.2']
[[service]]
name = 'mail'
address = '192.0.2.1'
port = 25
forward = 'nat'
monitor = 'none'
realservers = ['10.0.0.1:2525', 'mail.example.com']";

fn config() -> Config {
    Config::parse(Path::new("lvsd.toml"), FILE.as_bytes()).unwrap()
}

/// Commands like `drain http/a`, `5 10.0.0.1` or `local enable http/a`, a second apart. Returns the local overrides and the others.
fn run(commands: &[&str]) -> [Overrides; 2] {
    let [mut local, mut shared] = [(); 2].map(|()| Overrides::default());
    for (second, command) in (1..).zip(commands) {
        let (action, object) = command.trim_start_matches("local ").split_once(' ').unwrap();
        let (service, realserver) =
            object.split_once('/').map_or((None, object), |(it, name)| (Some(it), name));
        let new = Override {
            at: Timestamp::from_second(second).ok(),
            realserver: realserver.to_owned(),
            service: service.map(str::to_owned),
            action: action
                .parse()
                .map_or_else(|_| serde_json::from_value(action.into()).unwrap(), Action::Weight),
            until: None,
            by: Some("alice".into()),
            node: Some("lb1".into()),
            is_local: command.starts_with("local "),
            former_names: Vec::new(),
        };
        if new.is_local { &mut local } else { &mut shared }.set(new);
    }
    [local, shared]
}

fn effects(overrides: &Overrides) -> String {
    let config = config();
    let effects = config.realservers().map(|(service, realserver)| {
        let it = overrides.get(service, realserver);
        let state = it.state().map_or_default(|state| format!("{state:?}"));
        state + &it.weight().map_or_default(|weight| weight.to_string())
    });
    effects.collect::<Vec<_>>().join(",")
}

#[test]
fn the_latest_command_counts_and_only_what_is_needed_stays() {
    // (commands, the effects on http/a, http/10.0.0.2 and mail/10.0.0.1:2525, how many overrides stay)
    let table: [(&[&str], _, _); 16] = [
        (&["drain http/a"], "Drain,,", 1),
        (&["drain 10.0.0.1"], "Drain,,Drain", 1),
        (&["drain http/a", "5 http/a", "disable http/a"], "Disable5,,", 2),
        (&["drain http/a", "5 http/a", "enable http/a"], ",,", 0),
        (&["drain 10.0.0.1", "enable http/a"], ",,Drain", 2),
        (&["drain http/a", "enable 10.0.0.1"], ",,", 0),
        (&["drain a", "local enable http/a"], ",,", 2),
        (&["local drain http/a", "enable a"], ",,", 0),
        (&["enable a", "local drain http/a"], "Drain,,", 1),
        (&["drain http/gone", "drain gone"], ",,", 0),
        (&["local drain mail/10.0.0.9", "enable mail/10.0.0.9"], ",,", 0),
        (&["local drain mail/10.0.0.9:25", "enable 10.0.0.9"], ",,", 0),
        (&["drain 10.0.0.2", "enable http/10.0.0.2"], ",,", 2),
        (&["drain 10.0.0.9", "enable mail/10.0.0.9:25"], ",,", 2),
        (&["drain 10.0.0.1", "enable 10.0.0.1"], ",,", 0),
        (&["drain mail/10.0.0.9", "drain 10.0.0.8", "enable 10.0.0.7"], ",,", 2),
    ];
    for (commands, expected, count) in table {
        let [local, shared] = run(commands);
        let mut all = local.with(&shared, Timestamp::UNIX_EPOCH);
        assert_eq!(effects(&all), expected, "{commands:?}");
        all.tidy(&Overrides::default(), &config(), Timestamp::UNIX_EPOCH);
        assert_eq!((effects(&all).as_str(), all.iter().count()), (expected, count), "{commands:?}");
    }
}

#[test]
fn a_command_that_times_out_removes_no_later_override() {
    let [mut local, shared] = run(&["enable http/a", "local disable http/a"]);
    let expected = effects(&local);
    for timed_out in shared.iter() {
        local.set(Override { is_local: true, ..timed_out.clone() });
    }
    assert_eq!(effects(&local), expected);
}

#[test]
fn a_local_enable_stays_while_the_cluster_has_an_earlier_override() {
    let [mut local, shared] = run(&["drain a", "local enable http/a"]);
    local.tidy(&shared, &config(), Timestamp::UNIX_EPOCH);
    assert_eq!(local.iter().count(), 1);
    local.tidy(&Overrides::default(), &config(), Timestamp::UNIX_EPOCH);
    assert!(local.is_empty());
}

#[test]
fn the_document_has_one_entry_for_each_realserver_and_keeps_what_others_added() {
    let [_, overrides] = run(&["drain http/a", "drain mail/a", "5 10.0.0.1"]);
    let mut cib = Cib { extensions: "{ window = [1] }".into(), ..Cib::default() };
    document::write(&mut cib, &overrides);
    let mut cib = Cib::clone(Document::write(&cib).unwrap().cib());
    let entry =
        r#"a = [{ action = "drain", by = "alice", node = "lb1", services = { http = 1000, mail = 2000 } }]"#;
    assert!(cib.extensions.contains(entry), "{}", cib.extensions);
    assert_eq!(document::read(&cib), overrides);

    cib.extensions = cib.extensions.replace("{ weight = 5 }", "\"later\"").replace("by =", "more = 1, by =");
    assert_eq!(document::read(&cib), run(&["drain http/a", "drain mail/a"])[1]);
    document::write(&mut cib, &Overrides::default());
    assert_eq!(cib.extensions, "{ window = [1] }");
}

#[test]
fn what_an_earlier_release_changed_in_the_state_file_counts() {
    let [overrides, _] = run(&["local drain http/a", "local 5 http/a"]);
    let state = State { overrides, ..State::default() };
    let mut json = serde_json::to_value(&state).unwrap();
    assert_eq!(json["words"], serde_json::json!({ "http": { "a": "drain" } }));
    assert_eq!(serde_json::from_value::<State>(json.clone()).unwrap(), state);
    json["words"] = serde_json::json!({ "http": { "10.0.0.2": "disable" } });
    assert_eq!(effects(&serde_json::from_value::<State>(json).unwrap().overrides), "5,Disable,");
}

#[test]
fn another_override_returns_after_a_limited_one() {
    let end = Timestamp::from_second(60).unwrap();
    let table = [("disable", "drain", "Disable,,"), ("5", "1", "5,,"), ("drain", "drain", ",,")];
    for (first, limited, expected) in table {
        let [mut overrides, _] = run(&[&format!("local {first} http/a")]);
        let [later, _] = run(&["enable other", &format!("local {limited} http/a")]);
        overrides.set(Override { until: Some(end), ..later.iter().next().unwrap().clone() });
        let json = serde_json::to_value(State { overrides, ..State::default() }).unwrap();
        let overrides = serde_json::from_value::<State>(json).unwrap().overrides;
        assert_eq!(effects(&overrides), effects(&later));
        assert_eq!(effects(&overrides.with(&Overrides::default(), end)), expected);
    }
}

/// Replaces `FILE` with `text` after these commands. Returns the new configuration, the director's overrides and the reload's notes.
fn reload(commands: &[&str], text: &str) -> (Config, Overrides, Vec<String>) {
    let [mut local, shared] = run(commands);
    let now = Timestamp::now();
    let mut bound = bindings::bind(&local.with(&shared, now), &config(), &[]);
    let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
    let changes = bindings::carry_over(&mut bound, &mut local, &shared, &config, now);
    local.tidy(&shared, &config, now);
    (config, local, changes.iter().map(ToString::to_string).collect())
}

#[test]
fn a_rename_does_not_revive_an_override_whose_end_the_director_has_missed() {
    let renamed = FILE.replace("'http'", "'www'").replace("'a'", "'b'");
    let table = [
        (["drain http/a", "enable http/a"], 0),
        (["local drain http/a", "enable a"], 0),
        (["drain http/a", "enable mail/a"], 1),
    ];
    for (commands, left) in table {
        let (config, mut local, _) = reload(&commands[..1], &renamed);
        local.tidy(&run(&commands)[1], &config, Timestamp::now());
        assert_eq!(local.iter().count(), left, "{commands:?}");
    }
}

#[test]
fn a_rename_keeps_an_exception_from_a_wider_override() {
    let (_, local, _) = reload(&["drain 10.0.0.1", "enable http/a"], &FILE.replace("'http'", "'www'"));
    let carried: Vec<_> = local.iter().map(|it| (it.action, it.service.as_deref())).collect();
    assert_eq!(carried, [(Action::Enable, Some("www"))]);
}

#[test]
fn a_reused_service_name_moves_no_override_silently() {
    let text = FILE.replace("'http'", "'www'").replace("'mail'", "'http'");
    let table = [
        ("{ name = 'a', address = '10.0.0.1' }", "no longer applies to www/a at 10.0.0.1:80"),
        ("'10.0.0.9'", "is carried over to www/a"),
    ];
    for (entry, expected) in table {
        let text = text.replace("'10.0.0.1:2525', 'mail.example.com'", entry);
        let (.., notes) = reload(&["drain http/a"], &text);
        assert!(notes.len() == 1 && notes[0].contains(expected), "{notes:?}");
    }
}
