//! The finding about an IPVS connection table with too few hash buckets.

use kernel::Host;
use status::{Code, Finding, Status};
use support::object::Object;

/// Each packet searches one bucket, and each connection in it is a likely cache miss.
const MAX_PER_BUCKET: u64 = 4;
/// The packages set this `conn_tab_bits`, so the advice never names less.
const PACKAGED_BITS: u32 = 18;
/// The largest `conn_tab_bits` that all supported kernels accept.
const MAX_BITS: u32 = 20;

pub(crate) fn small_connection_table(status: &Status, host: &Host) -> Option<Finding> {
    let buckets = host.ipvs_buckets?;
    let realservers = status.services.iter().flat_map(|service| &service.realservers);
    let connections =
        realservers.map(|realserver| u64::from(realserver.active) + u64::from(realserver.inactive)).sum();
    finding(connections, buckets.into())
}

fn finding(connections: u64, buckets: u64) -> Option<Finding> {
    let bits = connections.next_power_of_two().ilog2().clamp(PACKAGED_BITS, MAX_BITS);
    let is_crowded = connections > MAX_PER_BUCKET * buckets;
    let can_grow = (1 << bits) > buckets;
    if !is_crowded || !can_grow {
        return None;
    }
    let what = format!(
        "IPVS has {buckets} buckets for {connections} connections, which slows each packet; give the module ip_vs the option \
         conn_tab_bits={bits} in /etc/modprobe.d, and reboot"
    );
    let command = format!("echo options ip_vs conn_tab_bits={bits} >/etc/modprobe.d/lvsd-buckets.conf");
    Some(Code::ConnectionTableSmall.finding(Object::Connections, what, command))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowded_table_gets_a_size_that_the_kernel_accepts() {
        assert_eq!(finding(16_384, 4096), None);
        assert!(finding(1_100_000, 1 << 18).unwrap().command.contains("conn_tab_bits=20 "));
        assert!(finding(9_000_000, 4096).unwrap().command.contains("conn_tab_bits=20 "));
        assert_eq!(finding(9_000_000, 1 << 20), None);
    }

    #[test]
    fn the_least_advice_is_the_option_of_the_packages() {
        let packaged = include_str!("../../../../packaging/debian/lvsd.modprobe").lines().last().unwrap();
        assert!(finding(16_385, 4096).unwrap().command.starts_with(&format!("echo {packaged} >")));
    }
}
