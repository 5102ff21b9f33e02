//! What was released keeps working: compares today's program with the files of each release in `tests/compatibility`.
//!
//! Those in `*.txt` are lists of facts, one in each line, on which programs of users can rely. Today's program must still have
//! each of them. `packaging/README.md` describes how a release is frozen. `tests/lab/compatibility` has the comparisons that need daemons.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use failover::BootTime;
use futures_util::{StreamExt, stream};
use healthcheck::Expiry;
use serde_json::Value;
use tempfile::TempDir;

use crate::config::Config;
use crate::director::vip_programs;
use crate::realservers::checks;
use crate::reconcile::path_checks::assign_slots;
use crate::reconcile::state::{self, Found, PathSlots, Store};
use crate::status::history::History;
use crate::status::metrics;
use crate::status::sample::rich;
use crate::support::events::Events;
use crate::{alert, api, cli};

type Facts = BTreeSet<String>;
type List = (&'static str, fn() -> Facts);

/// What a later release had to break, and why. A changed default has the option or the keys that give the former behaviour: restoring the
/// default would break the users of the later release.
const BROKEN: [(&str, &str); 39] = [
    ("get /v1/events [].kind = \"cib_refused\"", FORMER_KIND),
    ("get /v1/events [].kind = \"operator_said\"", FORMER_KIND),
    ("get /v1/events [].kind = \"vip_barred\"", FORMER_KIND),
    ("get /v1/events [].kind = \"vip_expired\"", FORMER_KIND),
    ("get /v1/events [].kind = \"vip_taken\"", FORMER_KIND),
    ("get /v1/events [].kind = \"overridden\"", OVERRIDDEN),
    ("lvsd_events_total kind=overridden", OVERRIDDEN),
    ("lvsd_check_duration_seconds gauge", CHECK_DURATION),
    ("lvsd_check_duration_seconds service realserver", CHECK_DURATION),
    ("c600372: `lvsd realserver` applies to one director", LOCAL),
    ("c600372: a dead realserver keeps its connections", NO_EXPIRY),
    ("c600372: checks add no IPVS services, and leave `accept_local` alone", NO_PATH_CHECKS),
    ("c600372: a director that is a realserver gets no address, sysctls or rules", NO_PREPARATION),
    ("4222e03: `sh` and `mh` refuse the clients of a realserver with weight 0", NO_FLAGS),
    ("4222e03: `lvsd plan` ends with 0 unless the kernel would change", KERNEL_ONLY),
    ("4222e03: an unconfirmed override has the exit status 0 and the HTTP status 200", UNCONFIRMED),
    ("4222e03: beside `source_nat`, conntrack tracks direct routing and tunnels", TRACKED),
    ("4222e03: a service is up while all realservers are at `upper_threshold`", OUTAGE),
    ("4222e03: draining or disabling all realservers sends no `down` alert", OUTAGE),
    ("4222e03: `lvsd check` ends with 1 for an empty or missing file with realservers", LATE_LIST),
    ("4222e03: an agent's `maint` ends connections", AS_HAPROXY),
    ("4222e03: an override leaves `since` of a realserver alone", STATE_AGE),
    ("4222e03: `one_packet` is ignored by NAT, also with the engine `sip`", SIP_ANSWERS),
    ("4222e03: changed files with secrets can take effect without a reload", SECRETS_AT_RELOAD),
    ("777ffa7: a command with `--node` of another node changes its own node", OTHER_EFFECT),
    ("777ffa7: an action ignores its parameters in the body", OTHER_EFFECT),
    ("777ffa7: an action without parameters ignores `dry_run`, `node`, `vip` and `version`", OTHER_EFFECT),
    ("777ffa7: `lvsd import` ends with 0 although `notify` or a check changes its meaning", OTHER_EFFECT),
    ("777ffa7: a director is healthy although its status page cannot be served", SILENT_PAGE),
    ("777ffa7: `lvsd apply` removes an address family or a gateway without `--force`", STOPS_CLIENTS),
    ("777ffa7: a working database with another `role` degrades the status", HEALTHY_REPLICA),
    ("777ffa7: the DC's file alone adds a VIP to a cluster with different files", TWO_OWNERS),
    ("777ffa7: a standby has no qdisc `clsact` before its first takeover", SLOW_TAKEOVER),
    ("777ffa7: a node of a joined cluster votes at once after it has lost its state", LOST_VOTES),
    ("777ffa7: `reaches` of `lvsd vip explain` says `few` or `most realservers`", EXACTLY_HALF),
    ("928e853: `migration_threshold` bars a director, also the last one", LAST_DIRECTOR),
    ("928e853: `lvsd_takeover_ready` is 0 above `migration_threshold`", LAST_DIRECTOR),
    ("928e853: a director without a vote never owns a VIP", LAST_DIRECTOR),
    ("928e853: a director adds all addresses of a VIP, or none", LAST_DIRECTOR),
];
const LAST_DIRECTOR: &str = "the VIP had no owner although a director could serve clients";
const STOPS_CLIENTS: &str = "the change stops clients, and a line that is missing by mistake looks the same";
const HEALTHY_REPLICA: &str = "each healthy pair of databases was a lasting problem, which hid real failures";
const TWO_OWNERS: &str = "files that give one address to different VIPs caused two owners";
const SLOW_TAKEOVER: &str = "adding the qdisc delayed the first takeover";
const LOST_VOTES: &str =
    "the node has forgotten its vote and its document, so a committed change could be lost";
const EXACTLY_HALF: &str = "the level begins at exactly half of the realservers, which is not most of them";
const OTHER_EFFECT: &str = "the caller got another effect than it had asked for, and a report of success";
const SILENT_PAGE: &str = "monitoring and actions depend on the page";
const FORMER_KIND: &str = "a field has one value; `former_kind` has this one";
const OVERRIDDEN: &str = "what it reported can no longer happen";
const CHECK_DURATION: &str = "two releases use the name for different metrics, and the later one counts";
const UNCONFIRMED: &str = "a script would stop a realserver to which another director still sends clients";
const OUTAGE: &str = "no realserver takes new clients, which monitoring must report";
const LATE_LIST: &str = "a configuration must be checkable on a machine that lacks the list";
const AS_HAPROXY: &str = "agents are written for HAProxy, which keeps the connections";
const STATE_AGE: &str = "`since` belongs to the state, which an override changes";
const SIP_ANSWERS: &str = "IPVS translates the answers with this engine, so the key can do what it says";
const SECRETS_AT_RELOAD: &str = "a new answer of DNS must not activate a key that only some nodes have";
const LOCAL: &str = "--local";
const KERNEL_ONLY: &str = "--kernel";
/// In each `[[service]]`.
const NO_EXPIRY: &str = "expire_after = 'never'\nexpire_quiesced_after = 'never'";
const NO_FLAGS: &str = "flags = []";
/// In a monitor of each realserver.
const NO_PATH_CHECKS: &str = "via = 'realserver'";
const NO_PREPARATION: &str = "[host]\nprepare_realserver = false";
/// In `[host]`.
const TRACKED: &str = "notrack = false";

const LISTS: [List; 4] = [
    ("commands.txt", || command_facts(&cli::command(), "lvsd")),
    ("answers.txt", || answer_facts(&api::tests::description())),
    ("metrics.txt", metric_facts),
    ("programs.txt", || {
        let monitors = checks::tests::facts();
        alert::tests::delivery::facts().chain(vip_programs::tests::facts()).chain(monitors).collect()
    }),
];

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility")
}

/// The directories of all releases.
fn releases() -> Vec<PathBuf> {
    let releases: Vec<_> = fs::read_dir(directory()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(releases.len() > 1);
    releases
}

#[test]
fn every_fact_of_a_release_is_still_true() {
    let mut missing = String::new();
    for (file, facts) in LISTS {
        let today = facts();
        for release in releases() {
            let list = release.join(file);
            let frozen = fs::read_to_string(&list).unwrap();
            let is_missing = |fact: &&str| !today.contains(*fact) && !BROKEN.iter().any(|(it, _)| it == fact);
            for fact in frozen.lines().filter(is_missing) {
                writeln!(missing, "{}: {fact}", list.display()).unwrap();
            }
        }
    }
    assert!(missing.is_empty(), "\n{missing}");
}

#[test]
fn every_configuration_of_a_release_is_valid() {
    for release in releases() {
        load_configurations(&release.join("config"));
        let secrets = release.join("secrets");
        if secrets.exists() {
            load_configurations(private_copy(&secrets).path());
        }
    }
}

fn load_configurations(directory: &Path) {
    for path in files(directory) {
        if path.extension().is_some_and(|extension| extension == "toml") {
            Config::load(&path).unwrap_or_else(|report| panic!("{}: {report}", path.display()));
        }
    }
}

/// The files of a directory, without its folders.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).collect()
}

/// Git keeps no modes, and lvsd refuses secrets that other users can read.
fn private_copy(source: &Path) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    for path in files(source) {
        let copy = directory.path().join(path.file_name().unwrap());
        fs::copy(&path, &copy).unwrap();
        fs::set_permissions(&copy, fs::Permissions::from_mode(0o600)).unwrap();
    }
    directory
}

#[test]
fn every_default_of_a_release_stays() {
    for release in releases() {
        let [implicit, explicit] = ["defaults.toml", "explicit.toml"].map(|file| {
            let mut config = Config::load(&release.join(file)).unwrap_or_else(|report| panic!("{report}"));
            // This list has the keys that the file spells out, whatever their values are.
            for vip in &mut config.vips {
                vip.new_keys.clear();
            }
            Config {
                text: Vec::new().into(),
                path: PathBuf::new(),
                line_warnings: Vec::new(),
                first_secret: None,
                ..config
            }
        });
        assert_eq!(format!("{implicit:#?}"), format!("{explicit:#?}"), "{}", release.display());
        assert!(implicit == explicit, "{}: a value differs that `Debug` hides", release.display());
    }
}

#[test]
fn each_former_default_can_be_chosen() {
    for action in ["drain", "disable", "enable"] {
        cli::command().try_get_matches_from(["lvsd", "realserver", action, "web", "rs1", LOCAL]).unwrap();
    }
    cli::command().try_get_matches_from(["lvsd", "plan", KERNEL_ONLY]).unwrap();
    for check in ["type = 'tcp'", "type = 'ping'", "type = 'exec', command = ['/bin/true']"] {
        let file = format!(
            "[[service]]\nname = 'web'\naddress = '192.0.2.10'\nport = 80\nforward = 'dr'\nrealservers = ['192.0.2.21']\n\
             monitor = {{ {check}, {NO_PATH_CHECKS} }}\nscheduler = 'sh'\n{NO_FLAGS}\n{NO_EXPIRY}\n{NO_PREPARATION}\n{TRACKED}"
        );
        let config = Config::parse(Path::new("lvsd.toml"), file.as_bytes()).unwrap();
        assert_eq!(config.services[0].policy.expiry, Expiry { removed: None, quiesced: None });
        assert!(assign_slots(&config, &BTreeSet::new(), &PathSlots::new(), BootTime::now()).is_empty());
        assert_eq!(config.services[0].definition.flags, ipvs::Flags::NONE);
        assert_eq!(config.host.prepare_realserver, Some(false));
        assert_eq!(config.host.notrack, Some(false));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_request_of_a_release_is_accepted() {
    /// Without a director, each request for the stored versions waits for a timeout of 10 s. They all wait at the same time.
    const CONCURRENT_REQUESTS: usize = 24;
    let mut requests = BTreeSet::new();
    for release in releases() {
        requests.extend(fs::read_to_string(release.join("requests.txt")).unwrap().lines().map(str::to_owned));
    }
    stream::iter(requests).for_each_concurrent(CONCURRENT_REQUESTS, assert_accepted).await;
}

async fn assert_accepted(request: String) {
    let socket = api::tests::ControlSocket::without_director();
    let (method, path) = request.split_once(' ').unwrap();
    let status = socket.request(method, path).await;
    // A route that lacks a part of the daemon answers 500 before it reads its parameters.
    assert!(![400, 404, 405, 500].contains(&status), "{request}: {status}");
}

/// Copies of the state directories of all releases, as if a daemon had written them since this machine started. They lack the folder
/// `versions`, which `tests/lab/compatibility/state.rs` covers.
pub(crate) fn state_directories() -> Vec<TempDir> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let copy = |release: PathBuf| {
        let directory = tempfile::tempdir().unwrap();
        for path in files(&release.join("state")) {
            let copy = directory.path().join(path.file_name().unwrap());
            match fs::read_to_string(&path) {
                Ok(text) => fs::write(copy, text.replace("BOOT", boot.trim())).unwrap(),
                Err(_) => drop(fs::copy(&path, copy).unwrap()),
            }
        }
        directory
    };
    releases().into_iter().map(copy).collect()
}

#[test]
fn the_state_of_a_release_is_read_and_kept() {
    for directory in state_directories() {
        let read =
            || serde_json::from_slice(&fs::read(directory.path().join("state.json")).unwrap()).unwrap();
        let frozen = values(&read(), "");
        let store = Store::open(directory.path()).unwrap();
        let Found::State(state) = store.load().unwrap() else { panic!("no state") };
        assert!(!state.overrides.is_empty());
        store.save(&state);
        store.flush(std::time::Duration::from_secs(60)).unwrap();
        let lost: Vec<_> = frozen.difference(&values(&read(), "")).cloned().collect();
        assert_eq!(lost, [""; 0]);
        if let Ok(history) = fs::read(directory.path().join("history")) {
            assert!(History::decode(&history).is_some());
        }
        if directory.path().join("discovered.json").exists() {
            assert!(!state::read_discovered(directory.path()).is_empty());
        }
    }
}

/// Writes the lists of a new release to the directory that the environment variable `RELEASE` names.
#[test]
#[ignore = "it writes files"]
fn freeze() {
    let release = directory().join(env::var("RELEASE").expect("RELEASE has the commit of the release"));
    fs::create_dir(&release).expect("a new release");
    for (file, facts) in LISTS {
        fs::write(
            release.join(file),
            facts().into_iter().fold(String::new(), |all, fact| all + &fact + "\n"),
        )
        .unwrap();
    }
}

/// The arguments of a command and of its subcommands, hidden ones too.
fn command_facts(command: &clap::Command, name: &str) -> Facts {
    let mut facts = Facts::from([name.to_owned()]);
    for argument in command.get_arguments() {
        let long =
            argument.get_long_and_visible_aliases().into_iter().flatten().map(|long| format!("--{long}"));
        let short =
            argument.get_short_and_visible_aliases().into_iter().flatten().map(|short| format!("-{short}"));
        let position = argument.get_index().map(|index| format!("ARGUMENT{index}"));
        let takes_value = argument.get_action().takes_values();
        for option in long.chain(short).chain(position) {
            facts.insert(format!("{name} {option}{}", if takes_value { " VALUE" } else { "" }));
            facts.extend(
                argument.get_possible_values().iter().map(|it| format!("{name} {option} {}", it.get_name())),
            );
            let defaults = argument.get_default_values().iter();
            facts.extend(defaults.map(|it| format!("{name} {option} is {} by default", it.display())));
            if !argument.is_required_set() {
                facts.insert(format!("{name} works without {option}"));
            }
        }
    }
    let required = command.get_positionals().filter(|argument| argument.is_required_set()).count();
    let accepted = required..=command.get_positionals().count();
    facts.extend(accepted.map(|count| format!("{name} works with {count} arguments")));
    for subcommand in command.get_subcommands() {
        facts.extend(command_facts(subcommand, &format!("{name} {}", subcommand.get_name())));
    }
    facts
}

/// The fields of all answers in an OpenAPI description, with their types and values.
fn answer_facts(description: &Value) -> Facts {
    let mut facts = Facts::new();
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            for content in operation["responses"]["200"]["content"].as_object().unwrap().values() {
                add_fields(&content["schema"], description, &format!("{method} {path} "), &mut facts);
            }
        }
    }
    facts
}

fn add_fields(schema: &Value, description: &Value, at: &str, facts: &mut Facts) {
    if let Some(reference) = schema["$ref"].as_str() {
        let referenced = description.pointer(reference.trim_start_matches('#')).unwrap();
        return add_fields(referenced, description, at, facts);
    }
    let list = |keyword: &str| schema[keyword].as_array().into_iter().flatten();
    let types = schema["type"].as_str().into_iter().chain(list("type").filter_map(Value::as_str));
    facts.extend(types.filter(|kind| *kind != "null").map(|kind| format!("{at}: {kind}")));
    facts.extend(list("enum").chain(schema.get("const")).map(|value| format!("{at} = {value}")));
    for variant in list("anyOf").chain(list("oneOf")) {
        add_fields(variant, description, at, facts);
    }
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        add_fields(property, description, &format!("{at}.{name}"), facts);
    }
    for item in schema.get("items").into_iter().chain(list("prefixItems")) {
        add_fields(item, description, &format!("{at}[]"), facts);
    }
    if let Some(values) = schema.get("additionalProperties").filter(|values| values.is_object()) {
        add_fields(values, description, &format!("{at}.*"), facts);
    }
}

/// The names, types and labels of all metrics.
fn metric_facts() -> Facts {
    /// The values of these labels do not depend on the configuration.
    const FIXED: [&str; 4] = ["kind", "set", "severity", "state"];
    let text = metrics::render(&rich(), &Events::default().totals()).unwrap();
    let fact = |line: &str| {
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            return Some(kind.to_owned());
        }
        let (series, _) = line.rsplit_once("} ")?;
        let (name, labels) = series.split_once('{').filter(|_| !line.starts_with('#'))?;
        let labels = labels.split("\",").map(|label| {
            let (label, value) = label.split_once("=\"").unwrap();
            if FIXED.contains(&label) {
                format!("{label}={}", value.trim_end_matches('"'))
            } else {
                label.to_owned()
            }
        });
        Some(format!("{name} {}", labels.collect::<Vec<_>>().join(" ")))
    };
    text.lines().filter_map(fact).collect()
}

/// The fields of a JSON value.
pub(crate) fn values(value: &Value, at: &str) -> Facts {
    match value {
        Value::Object(object) => {
            object.iter().flat_map(|(name, value)| values(value, &format!("{at}.{name}"))).collect()
        }
        Value::Array(list) => list.iter().flat_map(|value| values(value, &format!("{at}[]"))).collect(),
        value => [format!("{at} = {value}")].into(),
    }
}
