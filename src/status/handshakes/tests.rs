use ipvs::Statistics;

use super::*;
use crate::kernel::{DestinationCounters, SampledConnections};

#[test]
fn only_repeated_syns_cause_a_sample_which_then_decides() {
    let endpoint = Endpoint::new([192, 0, 2, 1].into(), 80).unwrap();
    let id = ServiceId::Address { protocol: Protocol::Tcp, endpoint };
    // In each of four intervals: (connections, packets in, packets out, bytes per packet), (active, inactive). Then the sample: (half-open,
    // idle seconds). The result is `None` if no sample is taken.
    let cases = [
        ("no replies", (20, 40, 0, 60), (20, 0), (20, None), Some(true)),
        ("replies lost after IPVS", (20, 60, 90, 60), (20, 0), (20, None), Some(true)),
        ("rare clients", (3, 12, 0, 60), (3, 0), (12, None), Some(true)),
        ("connections from before the fault", (20, 60, 0, 60), (20, 0), (20, Some(30)), Some(true)),
        ("too few clients", (2, 8, 0, 60), (2, 0), (8, None), None),
        ("flood", (900, 900, 3000, 40), (900, 0), (900, None), None),
        ("flood beside a download", (900, 3000, 0, 50), (900, 0), (900, Some(0)), Some(false)),
        ("scan with resets", (20, 40, 20, 56), (20, 0), (20, None), None),
        ("short connections", (20, 60, 0, 54), (0, 20), (0, Some(0)), None),
        ("long connections", (20, 60, 0, 200), (20, 0), (0, Some(0)), None),
        ("silent connections", (20, 40, 0, 56), (20, 0), (0, Some(0)), Some(false)),
        ("copies on a standby", (0, 0, 0, 0), (20, 0), (20, None), None),
    ];
    for (name, (connections, packets, replies, size), (active, inactive), (half_open, idle), expected) in
        cases
    {
        let (mut handshakes, start, mut is_sampled) = (Handshakes::default(), Instant::now(), false);
        for step in 0..=4_u32 {
            let [connections, packets_in, packets_out, bytes_in] =
                [connections, packets, replies, packets * size].map(|it: u32| u64::from(it * step));
            let statistics =
                Statistics { connections, packets_in, packets_out, bytes_in, ..Statistics::default() };
            let destination = DestinationCounters {
                active: active * step,
                inactive: inactive * step,
                ..Default::default()
            };
            let counters = ServiceCounters { statistics, destinations: [(endpoint, destination)].into() };
            handshakes.update(
                start + step * INTERVAL,
                [(id, id)].into_iter(),
                &[(id, counters)].into(),
                || {
                    is_sampled = true;
                    [(endpoint, SampledConnections { half_open, idle: idle.map(Duration::from_secs) })].into()
                },
            );
        }
        assert_eq!(is_sampled.then(|| handshakes.fail_at(id)), expected, "{name}");
    }
}
