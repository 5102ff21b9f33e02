use super::*;
use crate::fake::ethernet;

const ADDRESSES: [&str; 2] = ["192.0.2.1/24 on eth0", "2001:db8::1/64 on eth0"];

fn at(milliseconds: u64) -> BootTime {
    BootTime::from_origin(Duration::from_millis(milliseconds))
}

fn update(watch: &mut AddressWatch, now: u64, address: &InterfaceAddress, carrier: bool) {
    let link = Link { carrier, ..ethernet(2, [2; 6]) };
    watch.update(at(now), [address], &[(address.interface.clone(), link)].into());
}

fn claim(address: &InterfaceAddress, is_solicited: bool) -> AddressClaim {
    AddressClaim {
        interface: address.interface.clone(),
        address: address.net.addr(),
        mac: [4; 6],
        is_solicited,
    }
}

/// A watch with one address, for both address families, with and without a cluster.
fn watches() -> impl Iterator<Item = (AddressWatch, InterfaceAddress)> {
    ADDRESSES.into_iter().flat_map(|text| {
        [AddressWatch::default(), AddressWatch::in_cluster()].map(|mut watch| {
            let address = text.parse().unwrap();
            update(&mut watch, 0, &address, true);
            (watch, address)
        })
    })
}

/// The milliseconds before `end` at which the watch sends this kind of frame.
fn sent(watch: &mut AddressWatch, kind: Transmit, end: u64) -> Vec<u128> {
    let mut times = Vec::new();
    while let Some(now) = watch.poll_timeout().filter(|now| *now < at(end)) {
        times
            .extend(watch.poll(now).iter().filter(|it| it.1 == kind).map(|_| now.since_origin().as_millis()));
    }
    times
}

#[test]
fn a_conflict_is_reported_once_a_second_in_a_cluster_and_otherwise_once() {
    for (mut watch, address) in watches() {
        let is_reported = |time: &u64| {
            update(&mut watch, *time, &address, true);
            watch.on_claim(at(*time), &claim(&address, false)).is_some_and(|it| it.is_reported)
        };
        let reported: Vec<u64> = (0..2500).filter(is_reported).collect();
        assert_eq!(reported, if watch.is_in_cluster { &[0, 1000, 2000][..] } else { &[0] });
        assert_eq!(sent(&mut watch, Transmit::Announcement, 20_000).len(), 5, "the address is defended");
    }
}

#[test]
fn a_host_that_answers_probes_is_reported_again_after_a_silence_and_by_reminders() {
    for (mut watch, address) in watches() {
        assert_eq!(sent(&mut watch, Transmit::Probe, 30_001).len(), 3);
        let answers = (30..700).step_by(10).chain([720, 760]);
        let is_reported =
            |time: &u64| watch.on_claim(at(time * 1000), &claim(&address, true)).unwrap().is_reported;
        let reported: Vec<_> = answers.filter(is_reported).collect();
        assert_eq!(reported, if watch.is_in_cluster { &[30, 330, 630, 760][..] } else { &[30, 760] });
    }
}

#[test]
fn a_returning_carrier_causes_announcements_which_only_a_cluster_refreshes() {
    for (mut watch, address) in watches() {
        assert_eq!(sent(&mut watch, Transmit::Announcement, 40_000), [0; 0]);
        update(&mut watch, 40_000, &address, false);
        assert_eq!(sent(&mut watch, Transmit::Probe, 60_000), [0; 0]);
        update(&mut watch, 60_000, &address, true);
        let expected = [60_000, 60_250, 61_000, 63_000, 70_000, 90_000];
        assert_eq!(
            sent(&mut watch, Transmit::Announcement, 90_001),
            expected[..5 + usize::from(watch.is_in_cluster)]
        );
    }
}

#[test]
fn other_networks_and_removed_addresses_are_ignored() {
    for (mut watch, address) in watches() {
        let elsewhere = AddressClaim { interface: Interface::new("eth1").unwrap(), ..claim(&address, false) };
        assert_eq!(watch.on_claim(at(0), &elsewhere), None);
        watch.announce(at(0), &address);
        watch.update(at(0), [], &BTreeMap::new());
        assert_eq!((watch.on_claim(at(0), &claim(&address, false)), watch.poll_timeout()), (None, None));
    }
}
