//! The note about an IPVS connection table with too few hash buckets.

use super::DoctorRun;

/// Each packet searches one bucket, and each connection in it is a likely cache miss.
const MAX_PER_BUCKET: u64 = 4;
/// The largest `conn_tab_bits` that all supported kernels accept.
const MAX_BITS: u32 = 20;

impl DoctorRun {
    pub(super) fn small_connection_table(&self) -> Option<String> {
        let realservers = self.status.services.iter().flat_map(|service| &service.realservers);
        let connections =
            realservers.map(|realserver| u64::from(realserver.active) + u64::from(realserver.inactive)).sum();
        // On a witness, the request would load IPVS.
        if connections == 0 {
            return None;
        }
        let info = ipvs::Connection::open().ok()?.info().ok()?;
        note(connections, info.connection_table_size.into())
    }
}

fn note(connections: u64, buckets: u64) -> Option<String> {
    let bits = connections.next_power_of_two().ilog2().min(MAX_BITS);
    let is_crowded = connections > MAX_PER_BUCKET * buckets;
    let can_grow = (1 << bits) > buckets;
    if !is_crowded || !can_grow {
        return None;
    }
    Some(format!(
        "connection_table_small: IPVS has {buckets} buckets for {connections} connections, which slows each packet; \
         run `echo options ip_vs conn_tab_bits={bits} >/etc/modprobe.d/lvsd-buckets.conf` and reboot"
    ))
}

#[cfg(test)]
mod tests {
    use super::note;

    #[test]
    fn a_crowded_table_gets_a_size_that_the_kernel_accepts() {
        assert_eq!(note(16_384, 4096), None);
        assert!(note(16_385, 4096).unwrap().contains("conn_tab_bits=15 "));
        assert!(note(9_000_000, 4096).unwrap().contains("conn_tab_bits=20 "));
        assert_eq!(note(9_000_000, 1 << 20), None);
    }
}
