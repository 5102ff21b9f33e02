//! Runs the eBPF programs on single frames. `kernel::tests::lease_filter` tests them on interfaces.

use etherparse::PacketBuilder;
use nix::libc;

use super::super::*;
use crate::test_network::enter_new_network;

/// `TC_ACT_UNSPEC` and `TC_ACT_SHOT`.
const PASS: i32 = -1;
const DROP: i32 = 2;

/// A datagram that arrives for this address, or leaves from it.
fn frame(hook: Hook, address: IpAddr) -> Vec<u8> {
    let ethernet = PacketBuilder::ethernet2([2; 6], [4; 6]);
    let ip = match (hook, address) {
        (Hook::Ingress, IpAddr::V4(address)) => ethernet.ipv4([10; 4], address.octets(), 64),
        (Hook::Egress, IpAddr::V4(address)) => ethernet.ipv4(address.octets(), [10; 4], 64),
        (Hook::Ingress, IpAddr::V6(address)) => ethernet.ipv6([0xfd; 16], address.octets(), 64),
        (Hook::Egress, IpAddr::V6(address)) => ethernet.ipv6(address.octets(), [0xfd; 16], 64),
    };
    let mut frame = Vec::new();
    ip.udp(1, 2).write(&mut frame, &[]).unwrap();
    frame
}

#[track_caller]
fn assert_verdicts(programs: &[(Hook, Program)], addresses: [IpAddr; 3], expected: [i32; 3]) {
    for (hook, program) in programs {
        assert_eq!(addresses.map(|address| program.run(&frame(*hook, address)).unwrap()), expected, "{hook}");
    }
}

fn addresses_with_one_suffix() -> [IpAddr; 3] {
    ["10.1.2.3", "10.9.2.3", "2001:db8::203"].map(|address| address.parse().unwrap())
}

#[test]
#[ignore = "needs the lab's kernel"]
fn addresses_with_the_same_suffix_follow_their_own_leases() {
    let mut object = object().unwrap();
    let (map, leases) = create_maps(&object).unwrap();
    let own = link(&mut object, &map, &leases).unwrap();
    let load = |kind| {
        [Hook::Ingress, Hook::Egress].map(|hook| (hook, object.load(&format!("{kind}_{hook}")).unwrap()))
    };
    let programs: Vec<_> = ["fast", "plain"].into_iter().flat_map(load).collect();
    let mut map = AddressMap::new(map, &own.globals).unwrap();
    let expired = 0;
    let valid = 1;
    let leases = Leases { times: bpf::share(&leases).unwrap(), syn_log: None };
    leases.iter().nth(valid as usize).unwrap().set_end(BootTime::MAX);

    let mut addresses = addresses_with_one_suffix();
    for _ in 0..addresses.len() {
        let [first, second, _] = addresses;
        map.insert(first, expired).unwrap();
        assert_verdicts(&programs, addresses, [DROP, PASS, PASS]);
        map.insert(second, valid).unwrap();
        assert_verdicts(&programs, addresses, [DROP, PASS, PASS]);
        map.insert(first, valid).unwrap();
        assert_verdicts(&programs, addresses, [PASS; 3]);
        map.insert(second, NO_LEASE).unwrap();
        assert_verdicts(&programs, addresses, [PASS, DROP, PASS]);
        map.remove(first).unwrap();
        assert_verdicts(&programs, addresses, [PASS, DROP, PASS]);
        map.remove(second).unwrap();
        assert_verdicts(&programs, addresses, [PASS; 3]);
        addresses.rotate_left(1);
    }
}

#[test]
#[ignore = "needs the lab's kernel"]
fn new_programs_enforce_the_leases_of_the_previous_process_with_and_without_cap_perfmon() {
    enter_new_network();
    // A deleted namespace with the same number may have left its maps.
    remove_all().unwrap();
    let addresses = addresses_with_one_suffix();
    LeaseFilter::open().unwrap().addresses.insert(addresses[0], 0).unwrap();
    assert_verdicts(&LeaseFilter::open().unwrap().attachments.programs, addresses, [DROP, PASS, PASS]);
    keep_only_cap_bpf_and_cap_net_admin();
    assert_verdicts(&LeaseFilter::open().unwrap().attachments.programs, addresses, [DROP, PASS, PASS]);
    remove_all().unwrap();
}

/// Affects only the calling thread. The numbers are from `linux/capability.h`.
#[expect(unsafe_code, reason = "nix lacks capset")]
fn keep_only_cap_bpf_and_cap_net_admin() {
    let mut version_and_thread = [0x2008_0522_u32, 0];
    let net_admin = 1_u32 << 12;
    let bpf = 1 << (39 - 32);
    let sets = [[net_admin, net_admin, 0], [bpf, bpf, 0]];
    // SAFETY: the arrays have the layouts of capset(2).
    assert_eq!(unsafe { libc::syscall(libc::SYS_capset, &raw mut version_and_thread, &raw const sets) }, 0);
}
