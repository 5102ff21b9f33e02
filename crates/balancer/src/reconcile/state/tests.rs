use std::fs;
use std::thread;

use config::{Discovered, Server, Source};
use model::Action;

use super::store::{Document, boot_id};
use super::*;
use crate::realservers::overrides::Override;

/// As an earlier release has set it.
fn word(realserver: &str, action: Action) -> Override {
    let service = Some("web".to_owned());
    let realserver = realserver.to_owned();
    Override {
        at: None,
        realserver,
        service,
        action,
        until: None,
        by: None,
        node: None,
        is_local: true,
        former_names: Vec::new(),
    }
}

fn save(store: &Store, state: &State) -> Result<(), StoreError> {
    store.save(state);
    store.flush(Duration::from_secs(60))
}

fn sample() -> State {
    let realservers = ["10.0.0.1:80", "[2001:db8::1]:80"].map(|text| text.parse().unwrap());
    let service = OwnedService {
        name: "web".to_owned(),
        drain_timeout: Duration::from_millis(1500),
        realservers: Arc::new(realservers.into()),
        draining: realservers.map(|realserver| (realserver, BootTime::now())).into(),
    };
    let services = ["tcp 192.0.2.10:80", "fwmark 7 ipv6"].map(|id| (id.parse().unwrap(), service.clone()));
    let sysctls =
        ["net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding", "net.ipv4.conf.eth0/7.send_redirects"];
    State {
        services: services.into(),
        addresses: ["192.0.2.10/24 on eth0.7".parse().unwrap()].into(),
        cluster_addresses: ["192.0.2.11/24 on eth0".parse().unwrap()].into(),
        sysctls: sysctls.map(|sysctl| (sysctl.parse().unwrap(), false.into())).into(),
        ..State::default()
    }
}

#[test]
fn saved_state_is_loaded_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    assert_eq!(store.load().unwrap(), Found::Nothing);
    save(&store, &sample()).unwrap();
    let Found::State(state) = store.load().unwrap() else { panic!("no state") };
    assert_eq!(state.services.len(), 2);
    save(&store, &state).unwrap();
    assert_eq!(store.load().unwrap(), Found::State(state));
}

#[test]
fn a_truncated_file_is_put_aside() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    save(&store, &sample()).unwrap();
    let path = directory.path().join("state.json");
    let whole = fs::read(&path).unwrap();
    for length in 0..whole.len() {
        fs::write(&path, &whole[..length]).unwrap();
        let Found::Damaged(aside) = store.load().unwrap() else { panic!("{length} bytes were accepted") };
        assert_eq!(fs::read(aside).unwrap(), whole[..length]);
        assert_eq!(store.load().unwrap(), Found::Nothing);
    }
}

#[test]
fn the_state_of_a_later_release_is_read_and_kept() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let mut state = sample();
    state.overrides.set(word("rs1", Action::Drain));
    save(&store, &state).unwrap();
    let path = directory.path().join("state.json");
    let mut text = fs::read_to_string(&path).unwrap();
    for (known, later) in [
        (r#""services":{"#, r#""services":{"quic 192.0.2.10:443":{"name":"web"},"#),
        (r#""name":"web","#, r#""name":"web","more":1,"#),
        (r#""sysctls":{"#, r#""sysctls":{"net.ipv4.tcp_syncookies":true,"#),
        (r#""rs1":"drain""#, r#""rs1":"drain","rs2":"quarantine""#),
        (r#""standby":false"#, r#""standby":false,"routes":["192.0.2.0/24"]"#),
    ] {
        assert!(text.contains(known), "{text}");
        text = text.replacen(known, later, 1);
    }
    fs::write(&path, text).unwrap();

    state.extensions.insert("routes".into(), ["192.0.2.0/24"].into());
    assert_eq!(store.load().unwrap(), Found::State(state.clone()));
    save(&store, &state).unwrap();
    assert_eq!(store.load().unwrap(), Found::State(state));
}

#[test]
fn unknown_sources_of_realservers_are_left_out() {
    let directory = tempfile::tempdir().unwrap();
    let text = r#"[[{"Host":"web.example"},[["192.0.2.1",null]]],[{"Registry":"web"},[]]]"#;
    fs::write(directory.path().join("discovered.json"), text).unwrap();
    let known = (Source::Host("web.example".into()), vec![Server::new("192.0.2.1".parse().unwrap(), None)]);
    assert_eq!(read_discovered(directory.path()), Discovered::from([known]));
}

#[test]
fn cluster_addresses_are_optional() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    save(&store, &sample()).unwrap();
    let path = directory.path().join("state.json");
    let text = fs::read_to_string(&path).unwrap();
    let earlier = text.replacen("\"cluster_addresses\":[\"192.0.2.11/24 on eth0\"],", "", 1);
    assert_ne!(earlier, text);
    fs::write(&path, earlier).unwrap();
    let Found::State(state) = store.load().unwrap() else { panic!("no state") };
    assert!(state.cluster_addresses.is_empty());
    assert_eq!(state.addresses, sample().addresses);
}

/// Written by version 0.1.0.
const VERSION_0_1: &str = r#"{"boot":"BOOT","state":{
    "services":{"tcp 192.0.2.10:80":{"name":"web","drain_timeout":{"secs":1,"nanos":500000000},
        "realservers":["10.0.0.1:80","[2001:db8::1]:80"],"draining":{"10.0.0.1:80":{"secs":71,"nanos":5}}}},
    "addresses":["192.0.2.10/24 on eth0.7"],
    "sysctls":{"net.ipv4.ip_forward":false},
    "words":{"web":{"rs1":"drain","rs2":"disable"}}}}"#;

#[test]
fn the_state_of_version_0_1_is_read_with_its_drains() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let path = directory.path().join("state.json");
    let mut overrides = Overrides::default();
    overrides.set(word("rs1", Action::Drain));
    overrides.set(word("rs2", Action::Disable));

    fs::write(&path, VERSION_0_1.replace("BOOT", &boot_id().unwrap())).unwrap();
    let Found::State(state) = store.load().unwrap() else { panic!("no state") };
    assert_eq!(state.overrides, overrides);
    assert_eq!(state.services.values().map(|service| service.draining.len()).collect::<Vec<_>>(), [1]);
    assert_eq!((state.addresses.len(), state.sysctls.len()), (1, 1));

    fs::write(&path, VERSION_0_1).unwrap();
    let after_reboot = State { overrides, ..State::default() };
    assert_eq!(store.load().unwrap(), Found::State(after_reboot));
}

#[test]
fn state_of_another_boot_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let document = Document { boot: "another".into(), state: sample() };
    fs::write(directory.path().join("state.json"), serde_json::to_vec(&document).unwrap()).unwrap();
    assert_eq!(store.load().unwrap(), Found::Nothing);
}

#[test]
fn the_state_directory_is_locked() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    assert!(matches!(Store::open(directory.path()), Err(StoreError::Busy(_))));
    drop(store);
    Store::open(directory.path()).unwrap();
}

#[test]
fn opening_waits_briefly_for_the_lock_of_a_killed_daemon() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    let holder = thread::spawn(|| {
        thread::sleep(Duration::from_millis(50));
        drop(store);
    });
    Store::open(directory.path()).unwrap();
    holder.join().unwrap();
}

#[test]
fn a_failed_write_leaves_the_old_state_and_is_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    save(&store, &State::default()).unwrap();
    // A directory with the name of the new file makes the write fail, even for root.
    fs::create_dir(directory.path().join("state.json.new")).unwrap();
    let state = sample();
    let error = save(&store, &state).unwrap_err();
    assert!(error.to_string().contains("state.json"), "{error}");
    let on_disk = || {
        serde_json::from_slice::<Document>(&fs::read(directory.path().join("state.json")).unwrap())
            .unwrap()
            .state
    };
    assert_eq!(on_disk(), State::default());

    fs::remove_dir(directory.path().join("state.json.new")).unwrap();
    while store.failures().next().is_some() {
        thread::sleep(Duration::from_millis(10));
    }
    assert_eq!(on_disk().services, state.services);
}

#[test]
fn sysctls_that_the_first_releases_refuse_have_a_field_of_their_own() {
    let sysctls = [(Sysctl::Ipv4Forward, false.into()), (Sysctl::TcpTimeout, 900.into())].into();
    let state = State { sysctls, ..State::default() };
    let json = serde_json::to_value(&state).unwrap();
    assert_eq!(json["sysctls"], serde_json::json!({ "net.ipv4.ip_forward": false }));
    assert_eq!(serde_json::from_value::<State>(json).unwrap(), state);
}
