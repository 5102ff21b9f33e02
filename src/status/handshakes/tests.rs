use std::num::NonZeroU32;

use ipvs::{Family, Statistics};

use super::*;
use crate::kernel::DestinationCounters;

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
        ("small flood", (200, 200, 700, 40), (200, 0), (900, None), None),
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
        let mut handshakes = Handshakes::default();
        let start = Instant::now();
        let mut is_sampled = false;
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
                [(id, Some(PortGroup::single(Protocol::Tcp, endpoint)))].into_iter(),
                &[(id, counters)].into(),
                || {
                    is_sampled = true;
                    [(
                        endpoint,
                        SampledConnections { half_open, established: 0, idle: idle.map(Duration::from_secs) },
                    )]
                    .into()
                },
            );
        }
        assert_eq!(is_sampled.then(|| handshakes.fail_at(id)), expected, "{name}");
    }
}

/// The load of a service in one interval.
#[derive(Clone, Copy, Default)]
struct Load {
    new: u64,
    half_open: u32,
    established: u32,
}

/// Asserts the burst at a range of ports and the number of samples, after an idle start and these intervals.
#[track_caller]
fn assert_burst(loads: &[Load], burst: Option<u64>, samples: usize) {
    let endpoint = Endpoint::new([192, 0, 2, 1].into(), 80).unwrap();
    let id = ServiceId::Address { protocol: Protocol::Tcp, endpoint };
    let mut ports = PortGroup::single(Protocol::Tcp, endpoint);
    ports.ports.ranges = vec![21..=21, 70..=90];
    let mut handshakes = Handshakes::default();
    let mut now = Instant::now();
    let mut connections = 0;
    let mut taken = 0;
    for load in std::iter::once(&Load::default()).chain(loads) {
        connections += load.new;
        let statistics = Statistics { connections, ..Statistics::default() };
        let destination =
            DestinationCounters { active: load.half_open + load.established, ..Default::default() };
        let counters = ServiceCounters { statistics, destinations: [(endpoint, destination)].into() };
        handshakes.update(now, [(id, Some(ports.clone()))].into_iter(), &[(id, counters)].into(), || {
            taken += 1;
            let half_open = u64::from(load.half_open / 100);
            let established = u64::from(load.established / 100);
            [(endpoint, SampledConnections { half_open, established, idle: None })].into()
        });
        now += INTERVAL;
    }
    assert_eq!(handshakes.burst_at(id), burst);
    assert_eq!(taken, samples);
}

#[test]
fn a_burst_is_estimated_from_rare_samples_until_it_ends() {
    let burst = Load { new: 50_000, half_open: 50_000, established: 5000 };
    let calm = Load { established: 5000, ..Load::default() };
    assert_burst(&[burst; 12], Some(50_000), 2);
    assert_burst(&[[burst; 6], [calm; 6], [calm; 6]].concat(), None, 2);
    assert_burst(&[burst, Load::default()], None, 1);
}

#[test]
fn neither_a_busy_service_nor_copies_are_a_burst() {
    assert_burst(&[Load { new: 6000, half_open: 100, established: 50_000 }; 24], None, 1);
    assert_burst(&[Load { new: 250_000, half_open: 2000, established: 6000 }; 24], None, 0);
    assert_burst(&[Load { established: 50_000, ..Load::default() }; 24], None, 0);
}

#[test]
fn a_firewall_mark_has_the_bursts_at_the_ports_of_no_other_service() {
    let at = |port| Endpoint::new([192, 0, 2, 1].into(), port).unwrap();
    let web = ServiceId::Address { protocol: Protocol::Tcp, endpoint: at(80) };
    for (family, port, expected) in
        [(Family::V4, 81, Some(5000)), (Family::V4, 80, None), (Family::V6, 81, None)]
    {
        let marked = ServiceId::Mark { mark: NonZeroU32::MIN, family };
        let services = [(marked, None), (web, Some(PortGroup::single(Protocol::Tcp, at(80))))];
        let statistics = Statistics { connections: 5000, ..Statistics::default() };
        let destination = DestinationCounters { active: 5000, ..Default::default() };
        let counters = ServiceCounters { statistics, destinations: [(at(0), destination)].into() };
        let mut handshakes = Handshakes::default();
        handshakes.update(Instant::now(), services.into_iter(), &[(marked, counters)].into(), || {
            [(at(port), SampledConnections { half_open: 100, established: 0, idle: None })].into()
        });
        assert_eq!(handshakes.burst_at(marked), expected, "{family:?}, port {port}");
    }
}
