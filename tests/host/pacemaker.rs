//! Checks exported documents with Pacemaker's `crm_verify`, which is in Debian's package pacemaker-cli-utils.

use std::process::Command;

use failover::cib::Cib;
use formats::xml::{Dialect, write};

/// Whether `crm_verify` accepts the document, and its messages.
fn verify(dialect: Dialect) -> (bool, String) {
    let cib = Cib::read(include_bytes!("../fuzz/seeds/cib/document.toml")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cib.xml");
    std::fs::write(&path, write(&cib, dialect)).unwrap();
    let output = Command::new("crm_verify").args(["-V", "-x"]).arg(path).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
#[ignore = "needs crm_verify"]
fn pacemaker_accepts_the_pacemaker_dialect() {
    let (accepted, messages) = verify(Dialect::Pacemaker);
    assert!(accepted && !messages.contains("error"), "{messages}");
}

#[test]
#[ignore = "needs crm_verify"]
fn pacemaker_refuses_the_heartbeat_dialect() {
    let (accepted, messages) = verify(Dialect::Heartbeat);
    assert!(!accepted && messages.contains("Relax-NG validity error : Element crm_config"), "{messages}");
}
