//! The programs of a VIP, which record their last occasion beside the file of their node.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use harness::three_directors::ThreeDirectors;

pub(super) const KEYS: &str = "\
    on_acquire = [{ run = '/bin/true' }, { run = './record', user = 'root' }]\n\
    on_release = { run = './record', user = 'root' }\n\
    on_fault = { run = './record', user = 'root' }\n\
    on_stop = { run = './record', user = 'root', sandbox = false }";

const SCRIPT: &str = "#!/bin/sh\necho \"$LVSD_OCCASION\" >\"${0%/*}/$LVSD_VIP.occasion\"\n";

pub(super) fn install(cluster: &ThreeDirectors) {
    for machine in &cluster.nodes {
        let path = machine.directory().join("record");
        fs::write(&path, SCRIPT).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    }
}

/// The occasion of the last program that a director has run for a VIP.
pub(super) fn last_occasion(cluster: &ThreeDirectors, director: usize, vip: usize) -> String {
    let path = cluster.nodes[director].directory().join(format!("vip{vip}.occasion"));
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}
