//! The commands of operators for realservers.

use failover::FormatLevel;
use tokio::time::timeout;

use super::*;
use crate::director::cluster::overrides::{Accepted, Confirmation, SharedCommand};

impl Director {
    /// Runs a command that does not wait for a cluster.
    async fn run_override(&mut self, command: OverrideCommand) -> Result<String, RequestError> {
        let (reply, result) = oneshot::channel();
        self.set_override(vec![command], None, reply);
        result.await.unwrap().map(|it| it.message)
    }

    pub(in crate::director) async fn set(
        &mut self,
        service: &str,
        realserver: &str,
        action: Action,
    ) -> Result<String, RequestError> {
        let service = Some(service.into());
        let realserver = realserver.into();
        let user = Some("alice".into());
        self.run_override(OverrideCommand {
            service,
            realserver,
            action,
            duration: None,
            user,
            keep: None,
            is_local: false,
        })
        .await
    }
}

fn weights(machine: &Machine) -> Vec<u32> {
    machine.table().values().flat_map(|it| it.destinations.values()).map(|it| it.weight.get()).collect()
}

#[tokio::test]
async fn an_override_for_all_services_ends_by_itself() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2]), (2, &[2])]).await.unwrap();
    director.set("s1", "10.0.0.2", Action::Weight(7)).await.unwrap();
    let duration = Some(Duration::from_millis(500));
    let realserver = "10.0.0.2".into();
    let action = Action::Drain;
    director
        .run_override(OverrideCommand {
            service: None,
            realserver,
            action,
            duration,
            user: None,
            keep: None,
            is_local: false,
        })
        .await
        .unwrap();
    assert_eq!(weights(&machine), [1, 0, 0]);
    while let Some(end) = director.realservers.next_override_end() {
        assert!(director.next_timeout().is_some_and(|timeout| timeout <= end + Duration::from_secs(1)));
        tokio::time::sleep_until(end.into()).await;
        director.update_overrides(false);
    }
    assert_eq!(weights(&machine), [1, 7, 1]);
    assert_eq!(director.reconciler.state().overrides.iter().count(), 1);
}

#[tokio::test]
async fn a_lookup_that_omits_a_realserver_ends_no_override() {
    let machine = Machine::new();
    let source = Source::File(machine.directory.path().join("list"));
    let text = file(&[(1, &[1])]).replace("\"10.0.0.1\"", "{ file = \"list\" }") + "drain_timeout = '0s'";
    let mut director = machine.start_with(&text).await.unwrap();
    let found = |numbers: &[u8]| {
        (
            source.clone(),
            Ok(numbers
                .iter()
                .map(|it| Server::new(realserver(*it).address(), None))
                .collect::<Vec<_>>()
                .into()),
        )
    };
    director.use_lookup(found(&[1, 2])).await;
    director.set("s1", "10.0.0.2", Action::Drain).await.unwrap();
    director.use_lookup(found(&[1])).await;
    director.use_lookup(found(&[1, 2])).await;
    assert_eq!(weights(&machine), [1, 0]);

    director.use_lookup(found(&[1])).await;
    director.set("s7", "10.0.0.2", Action::Enable).await.unwrap_err();
    director.set("s1", "10.0.0.2", Action::Enable).await.unwrap();
    director.use_lookup(found(&[1, 2])).await;
    assert_eq!(weights(&machine), [1, 1]);
}

#[tokio::test]
async fn a_command_says_why_it_applies_only_to_this_director() {
    let table: [(fn(&mut failover::core::View), _); 3] = [
        (|view| view.quorate = false, "hears no majority"),
        (|view| view.format_level = FormatLevel(1), "has an earlier release"),
        (|view| view.nodes[2].silence = None, "has never heard c"),
    ];
    for (change, why) in table {
        let machine = Machine::new();
        let (mut director, _) =
            machine.join_as_a(ClusterReport::clone(&cluster_state(TEXT, change).report)).await;
        let (service, realserver) =
            director.config.realservers().map(|(it, rs)| (it.name.clone(), rs.name.clone())).next().unwrap();
        let command = director.set(service.as_str(), realserver.as_str(), Action::Drain);
        // The fake cluster answers no proposal.
        let message = timeout(Duration::from_secs(30), command).await.expect("nothing is proposed").unwrap();
        assert!(message.contains("ONLY on this director") && message.contains(why), "{message}");
        assert!(weights(&machine).contains(&0));
    }
}

#[tokio::test]
async fn an_override_follows_its_realserver_across_a_restart() {
    let text = |entry: &str| file(&[(1, &[1])]).replace("\"10.0.0.1\"", entry) + "drain_timeout = '0s'";
    let table = [
        ("{ name = 'b', address = '10.0.0.1' }", vec![7], false),
        ("{ name = 'a', address = '10.0.0.2' }", vec![7], false),
        ("{ name = 'b', address = '10.0.0.2' }", vec![1], true),
        ("{ name = 'b', address = '10.0.0.1' }, { name = 'a', address = '10.0.0.2' }", vec![1, 7], true),
    ];
    for (entries, expected, has_ended) in table {
        let machine = Machine::new();
        let mut director = machine.start_with(&text("{ name = 'a', address = '10.0.0.1' }")).await.unwrap();
        director.set("s1", "a", Action::Weight(7)).await.unwrap();
        drop(director);
        let director = machine.start_with(&text(entries)).await.unwrap();
        let is_reported = director.status.latest().findings.iter().any(|it| it.code == "override_ended");
        assert_eq!((weights(&machine), is_reported), (expected, has_ended), "{entries}");
    }
}

#[tokio::test]
async fn an_override_that_an_earlier_release_has_ended_does_not_return() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    director.set("s1", "10.0.0.1", Action::Weight(7)).await.unwrap();
    let bindings = director.reconciler.state().override_bindings.clone();
    director.reconciler.set_overrides(std::iter::empty().collect(), bindings);
    drop(director);
    let _director = machine.start(&[(1, &[1])]).await.unwrap();
    assert_eq!(weights(&machine), [1]);
}

pub(super) fn drain(service: Option<&str>, realserver: &str) -> OverrideCommand {
    let service = service.map(Into::into);
    let realserver = realserver.into();
    let action = Action::Drain;
    OverrideCommand { service, realserver, action, duration: None, user: None, keep: None, is_local: false }
}

#[tokio::test]
async fn an_address_is_stored_in_a_form_that_earlier_releases_read() {
    let text = file(&[(1, &[1, 2, 3]), (2, &[2, 4])])
        .replace("\"10.0.0.1\"", "{ name = 'a', address = '10.0.0.1' }")
        .replace("\"10.0.0.2\"", "{ name = 'b', address = '10.0.0.2' }")
        .replace("\"10.0.0.4\"", "{ name = 'c', address = '10.0.0.3' }, '10.0.0.3:81'");
    let machine = Machine::new();
    let director = machine.start_with(&text).await.unwrap();
    let check = |command| director.check_batch(vec![command]);
    let table = [
        ((None, "10.0.0.1"), (None, "10.0.0.1")),
        ((None, "10.0.0.1:80"), (Some("s1"), "a")),
        ((None, "10.0.0.2:80"), (None, "b")),
        ((Some("s2"), "10.0.0.2"), (Some("s2"), "b")),
        ((Some("s2"), "10.0.0.3:80"), (Some("s2"), "c")),
    ];
    for ((service, word), stored) in table {
        let new = check(drain(service, word)).unwrap().new.remove(0);
        assert_eq!((new.service.as_deref(), new.realserver.as_str()), stored);
    }
    assert!(matches!(check(drain(None, "10.0.0.3:80")), Err(RequestError::Ambiguous { .. })));
    assert!(matches!(check(drain(Some("s2"), "10.0.0.3")), Err(RequestError::Ambiguous { .. })));
    assert!(matches!(check(drain(None, "10.0.0.1:81")), Err(RequestError::Unknown { .. })));
}

#[tokio::test]
async fn a_pending_command_warns_about_the_last_realserver() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    let command = drain(None, "10.0.0.1");
    director.run_override(command.clone()).await.unwrap();
    let batch = director.check_batch(vec![command]).unwrap();
    let (reply, answer) = oneshot::channel();
    director.finish_override(SharedCommand {
        accepted: Accepted { batch, token: None, reply },
        result: Ok(Confirmation { late: vec!["b".into()], ..Confirmation::default() }),
    });
    let Overridden { done, message, warnings } = answer.await.unwrap().unwrap();
    assert!(!done && message.contains("accepted, but is not complete"), "{message}");
    assert!(warnings.concat().contains("s1 has no working realserver left"), "{warnings:?}");
}

#[tokio::test]
async fn a_prediction_counts_realservers_and_changes_nothing() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2, 3]), (2, &[2]), (3, &[1])]).await.unwrap();
    director.set("s1", "10.0.0.3", Action::Drain).await.unwrap();
    let before = (weights(&machine), director.events.totals());
    let predict = |command| director.predict(OperatorCommand::Override(vec![command]));
    let table = [
        ("10.0.0.2", Action::Drain, "1 of 3 realservers would serve (now 2)", "0% of their weight (now 50%)"),
        ("10.0.0.2", Action::Weight(3), "2 of 3", "75% of their weight (now 50%)"),
        ("10.0.0.3", Action::Enable, "3 of 3", "33% of their weight (now 0%)"),
    ];
    for (name, action, count, share) in table {
        let Prediction { effects, warnings, .. } =
            predict(OverrideCommand { action, ..drain(Some("s1"), name) }).unwrap();
        assert!(
            matches!(&effects[..], [_, only] if only.contains(count) && only.ends_with(share)),
            "{effects:?}"
        );
        assert_eq!(warnings, [""; 0]);
    }
    let everywhere = drain(None, "10.0.0.2");
    assert_eq!(
        predict(everywhere.clone()).unwrap().warnings,
        ["service s2 would have no working realserver"]
    );
    assert!(matches!(predict(OverrideCommand { keep: Some(1), ..everywhere }), Err(RequestError::TooFew(_))));
    // Tokens for some services rely on this: an address does not lead out of the named service.
    assert!(matches!(predict(drain(Some("s2"), "10.0.0.3:80")), Err(RequestError::Unknown { .. })));
    assert_eq!((weights(&machine), director.events.totals()), before);
}

#[tokio::test]
async fn several_realservers_are_predicted_and_drained_together_or_not_at_all() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1, 2]), (2, &[1, 2])]).await.unwrap();
    let valid =
        vec![drain(Some("s1"), "10.0.0.1"), drain(Some("s1"), "10.0.0.2"), drain(Some("s2"), "10.0.0.2")];

    let Prediction { effects, warnings, .. } =
        director.predict(OperatorCommand::Override(valid.clone())).unwrap();
    assert!(effects[3].contains("0 of 2 realservers would serve (now 2), and the 2 selected"), "{effects:?}");
    assert!(effects[4].contains("1 of 2 realservers would serve (now 2), and 10.0.0.2"), "{effects:?}");
    assert_eq!(warnings, ["service s1 would have no working realserver"]);

    let mut with_unknown = valid.clone();
    with_unknown.push(drain(Some("s2"), "10.0.0.9"));
    let (reply, answer) = oneshot::channel();
    director.set_override(with_unknown, None, reply);
    assert!(matches!(answer.await.unwrap(), Err(RequestError::Unknown { .. })));
    assert_eq!(weights(&machine), [1, 1, 1, 1]);

    let (reply, answer) = oneshot::channel();
    director.set_override(valid, None, reply);
    let Overridden { message, warnings, .. } = answer.await.unwrap().unwrap();
    assert_eq!(weights(&machine), [0, 0, 1, 0]);
    assert_eq!(message.lines().count(), 3, "{message}");
    assert_eq!(warnings.len(), 1, "{warnings:?}");
}

#[tokio::test]
async fn a_large_batch_does_not_flood_the_events() {
    let machine = Machine::new();
    let numbers: Vec<u8> = (1..=30).collect();
    let mut director = machine.start(&[(1, &numbers)]).await.unwrap();
    let commands = numbers.iter().map(|number| drain(Some("s1"), &format!("10.0.0.{number}"))).collect();
    director.set_override(commands, Some("alice".into()), oneshot::channel().0);
    let mut events = director.events.since(0);
    events.retain(|event| event.what.ends_with("; by token alice"));
    assert_eq!(events.len(), 21);
    assert_eq!(events[20].object.to_string(), "10 more");
}
