//! What was released keeps working: compares today's daemon with the files of each release in `tests/compatibility`.
//!
//! `fixtures::releases` reads these files. `src/cli/compatibility.rs` compares the commands, and `tests/lab/compatibility` has the
//! comparisons that need running daemons.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use failover::BootTime;
use fixtures::releases::{
    Facts, NO_EXPIRY, NO_FLAGS, NO_PATH_CHECKS, NO_PREPARATION, TRACKED, assert_still_true, files, releases,
    state_directories, values,
};
use futures_util::{StreamExt, stream};
use healthcheck::Expiry;
use serde_json::Value;
use tempfile::TempDir;

use crate::api;
use crate::config::Config;
use crate::director::vip_programs;
use crate::reconcile::path_checks::assign_slots;
use crate::reconcile::state::{self, Found, PathSlots, Store};
use crate::status::history::History;
use crate::status::metrics;
use crate::status::sample::rich;
use crate::support::events::Events;

#[test]
fn compatibility_facts_are_still_true() {
    assert_still_true("answers.txt", "", answer_facts(&api::tests::description()));
    assert_still_true("metrics.txt", "", metric_facts());
    assert_still_true("programs.txt", "vip ", vip_programs::tests::facts());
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
            // These fields say which keys the file spells out, whatever their values are.
            for vip in &mut config.vips {
                vip.new_keys.clear();
            }
            if let Some(ping) = config.cluster.as_mut().and_then(|cluster| cluster.ping.as_mut()) {
                ping.is_dampen_set = false;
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
