//! A provider that records in the station's directory which director has asked for each VIP. Packets still follow ARP.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use harness::three_directors::ThreeDirectors;

pub(super) const KEYS: &str = "\
    on_acquire = { run = './provider', args = ['assign'], user = 'root', sandbox = false, retry = true }\n\
    verify = { run = './provider', args = ['verify'], user = 'root', interval = '5s' }";

/// Refuses the first request of each director for each VIP. One failure is below `migration_threshold`.
const SCRIPT: &str = r#"
if [ "$1" = verify ]; then
    [ -e "$LVSD_VIP" ] && read -r assigned <"$LVSD_VIP" && [ "$assigned" = "$node" ]
elif [ -e "$LVSD_VIP-refused-$node" ]; then
    echo "$node" >"$LVSD_VIP"
else
    : >"$LVSD_VIP-refused-$node"
    echo 'too many requests'
    exit 1
fi
"#;

/// Writes the program of [`KEYS`] beside the file of each node.
pub(super) fn install(cluster: &ThreeDirectors) {
    let records = cluster.station.directory().display();
    for (node, machine) in cluster.nodes.iter().enumerate() {
        let path = machine.directory().join("provider");
        fs::write(&path, format!("#!/bin/sh\ncd '{records}' || exit 2\nnode={node}{SCRIPT}")).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
    }
}

/// The director that has the assignment of a VIP.
pub(super) fn assignee(cluster: &ThreeDirectors, vip: usize) -> Option<usize> {
    let record = fs::read_to_string(cluster.station.directory().join(format!("vip{vip}"))).ok()?;
    record.trim().parse().ok()
}
