use std::fs;
use std::path::Path;

use config::Config;
use failover::cib::Document;
use support::files::write_privately;

use super::notice::Notice;
use super::*;
use crate::ClusterSettings;
use crate::peers::{Calls, node_key, pin_keys_of};

fn entry(id: u16) -> Entry {
    let id = MemberId::new(id).unwrap();
    let links = vec![[192, 0, 2, 2].into()];
    Entry { id, name: "lb2".into(), links, reason: Reason::Removed, by: "lb1".into() }
}

fn config(directory: &Path) -> Config {
    write_privately(&directory.join("authkeys"), b"auth 1\n1 sha256 the secret of these tests\n").unwrap();
    let text = "[cluster]\nname = 'web'\nnodes = [{ name = 'lb1', links = ['192.0.2.1'] }, { name = 'lb2', links = ['192.0.2.2'] }]\n\
                [[vip]]\nname = 'web'\naddresses = ['192.0.2.205/24']\ninterface = 'eth0'\n";
    Config::parse(&directory.join("lvsd.toml"), text.as_bytes()).unwrap()
}

#[test]
fn the_document_keeps_each_of_the_latest_members_once() {
    let mut cib = Cib::default();
    (1..=20).chain([20]).for_each(|id| entry(id).add_to(&mut cib));
    assert_eq!(entries(Document::write(&cib).unwrap().cib()), (5..=20).map(entry).collect::<Vec<_>>());
}

#[test]
fn a_notice_counts_for_one_question_and_with_pins_only_by_the_node_key() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    let cluster = config.cluster.as_mut().unwrap();
    for node in &mut cluster.nodes {
        let state = directory.path().join(node.name.as_str());
        fs::create_dir(&state).unwrap();
        node.key = Some(node_key(&state).unwrap());
    }
    let [(director, signer), (asker, pins)] = ["lb1", "lb2"].map(|name| {
        let state = directory.path().join(name);
        let settings = ClusterSettings::new(&config, name).unwrap().unwrap().sync;
        pin_keys_of(&state, config.cluster.as_ref().unwrap()).unwrap();
        let trust = Calls::load(&state, &settings).trust().borrow().clone().unwrap();
        (settings, trust)
    });
    let counts = |signer, id, nonce, pins| {
        let notice = Notice::new(&entry(id), &[nonce; 16], &director, signer);
        notice.verify(entry(2).id, &[0; 16], &asker.peers[0], &asker, pins).is_some()
    };
    let signer = Some(&*signer);
    let pins = Some(&*pins);
    for pins in [pins, None] {
        assert!(counts(signer, 2, 0, pins));
        assert!(!counts(signer, 11, 0, pins) && !counts(signer, 2, 1, pins));
    }
    assert!(counts(None, 2, 0, None));
    assert!(!counts(None, 2, 0, pins) && !counts(pins, 2, 0, pins));
}

#[test]
fn a_removal_lasts_until_the_node_has_another_id() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    for (id, applies) in [(2, true), (3, false)] {
        Removal { cluster: "web".into(), member: entry(id), is_witness: false }.write(directory).unwrap();
        assert_eq!(Removal::check(directory, &config(directory), "lb2").is_some(), applies);
        assert_eq!(Removal::read(directory).is_some(), applies);
    }
}
