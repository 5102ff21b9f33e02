//! The two eBPF programs that drop traffic for an address after its lease has expired.
//!
//! `tc` runs one program for packets that arrive on an interface and one for packets that leave it. Both find the address that
//! the packet is for, or from, and look it up in [`Maps`].
//!
//! | packet                  | arriving: dropped for    | leaving: dropped for     |
//! |-------------------------|--------------------------|--------------------------|
//! | ARP                     | its target address       | its sender address       |
//! | IPv4, IPv6              | its destination          | its source               |
//! | neighbour solicitation  | the address it looks for | its source               |
//! | neighbour advertisement | the address it announces | the address it announces |
//!
//! All other packets pass, and so do those for addresses that are not in the maps. Resets of realservers are forwarded, and pass as well.
//! For an address of which this machine is a [realserver](super::local_node), the second row has exceptions.

use std::os::fd::BorrowedFd;

use healthcheck::ProbeMark;

use super::local_node::{ANYONE, FOR_LOCAL_NODE};
use crate::kernel::bpf::assembly::{
    Instruction, Line, add, and, assemble, call, copy, exit, jump, jump_if_different, jump_if_equal,
    jump_if_less, jump_if_same, jump_unless_equal, load_map, load_u8, load_u32, load_u64, set, store_u32,
    store_u64, write_u32, write_u64,
};

/// The BPF maps that the lease filter uses. An IPv4 address `a.b.c.d` is stored as `::ffff:a.b.c.d`.
#[derive(Clone, Copy)]
pub(super) struct Maps<'a> {
    /// Maps a VIP address to the index of its lease in the BPF array of leases.
    pub(super) addresses: BorrowedFd<'a>,
    /// The BPF array with each lease's expiry time, in nanoseconds since boot. The entry [`RESETS`] places later has the time until which
    /// this machine sends no TCP resets from the address.
    pub(super) leases: BorrowedFd<'a>,
    /// Maps a local-node address to the MAC address of its permitted forwarder and the index of its VIP's interface, eight bytes each.
    pub(super) forwarders: BorrowedFd<'a>,
}

/// The distance in the BPF array of leases from a lease's expiry time to the time until which its TCP resets are dropped.
pub(super) const RESETS: i32 = 512;

/// The offset of the address to look up in each type of packet, from the start of the Ethernet header.
struct Offsets {
    arp: i32,
    ipv4: i32,
    ipv6: i32,
    solicitation: i32,
}

const ARRIVING: Offsets = Offsets { arp: 38, ipv4: 30, ipv6: 38, solicitation: TARGET };
const LEAVING: Offsets = Offsets { arp: 28, ipv4: 26, ipv6: 22, solicitation: 22 };

const SOURCE_MAC: i32 = 6;
const IPV4_HOP_LIMIT: i32 = 22;
const IPV6_HOP_LIMIT: i32 = 21;
/// Offset of the IPv6 header's field "next header".
const NEXT_HEADER: i32 = 20;
/// Offset of the target address in a neighbour solicitation or advertisement.
const TARGET: i32 = 62;
const ICMPV6: i32 = 58;
const SOLICITATION: i32 = 135;
const ADVERTISEMENT: i32 = 136;

const TCP: i32 = 6;
/// The RST bit in the flags of a TCP header.
const RST: i32 = 4;
/// Offsets of the transport protocol and of the TCP flags, in a packet without options or extension headers. Resets have none.
const IPV4_TCP: [i32; 2] = [23, 47];
const IPV6_TCP: [i32; 2] = [NEXT_HEADER, 67];

/// Offsets in `struct __sk_buff`, the packet as a program sees it.
const PROTOCOL: i16 = 16;
const PRIORITY: i16 = 32;
/// The offset of `ingress_ifindex`, which is 0 for locally generated packets.
const INGRESS_INTERFACE: i16 = 36;
const INTERFACE: i16 = 40;
const ARP: i32 = 0x0806_u16.to_be() as i32;
const IPV4: i32 = 0x0800_u16.to_be() as i32;
const IPV6: i32 = 0x86dd_u16.to_be() as i32;

/// Offsets on the eBPF stack: 16 bytes for the address, and 40 bytes of scratch space.
const KEY: i16 = -16;
const BUFFER: i16 = -56;

/// The `tc` verdict that drops the packet.
const TC_ACT_SHOT: i32 = 2;
/// The `tc` verdict that lets the next filter decide. `TC_ACT_OK` would skip the filters of other programs.
const TC_ACT_UNSPEC: i32 = -1;

const MAP_LOOKUP_ELEM: i32 = 1;
const SKB_LOAD_BYTES: i32 = 26;
const KTIME_GET_BOOT_NS: i32 = 125;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum To {
    Discovery,
    Ipv6,
    Load,
    Ended,
    Learn,
    Packet,
    Hops,
    Serve,
    Valid,
    Flags,
    Drop,
    Pass,
}

type Lines = Vec<Line<To>>;

pub(super) fn arriving(maps: Maps<'_>) -> Vec<Instruction> {
    assemble(&[address(&ARRIVING), lease(maps, To::Pass), forwarded(), verdicts()].concat())
}

pub(super) fn leaving(maps: Maps<'_>) -> Vec<Instruction> {
    let answers = vec![jump_if_equal(9, 0, To::Pass), jump(To::Drop)];
    assemble(&[address(&LEAVING), lease(maps, To::Valid), answers, resets(maps), verdicts()].concat())
}

/// Copies the packet's IP address to the eBPF stack at [`KEY`]. Afterwards, r6 has the packet, and r9 [`ARP`], [`SOLICITATION`],
/// [`ADVERTISEMENT`] or 0.
#[rustfmt::skip]
fn address(offsets: &Offsets) -> Lines {
    let ipv4 = [
        copy(6, 1),
        write_u64(10, KEY, 0),
        write_u32(10, KEY + 8, i32::from_ne_bytes([0, 0, 0xff, 0xff])),
        copy(3, 10),
        add(3, (KEY + 12).into()),                  // r3: where the address is stored
        set(4, 4),                                  // r4: its length
        load_u32(7, 6, PROTOCOL),
        set(9, ARP),
        set(2, offsets.arp),                        // r2: its offset in the packet
        jump_if_equal(7, ARP, To::Load),
        set(9, 0),
        set(2, offsets.ipv4),
        jump_if_equal(7, IPV4, To::Load),
        jump_unless_equal(7, IPV6, To::Pass),
        set(2, NEXT_HEADER),
    ];
    let ipv6 = [
        set(2, offsets.ipv6),
        jump_unless_equal(0, 0, To::Ipv6),          // The packet is too short for neighbour discovery.
        load_u8(0, 10, BUFFER),
        jump_unless_equal(0, ICMPV6, To::Ipv6),
        load_u8(0, 10, BUFFER + 34),
        jump_if_equal(0, ADVERTISEMENT, To::Discovery),
        jump_unless_equal(0, SOLICITATION, To::Ipv6),
        Line::Label(To::Discovery),
        copy(9, 0),
        set(2, TARGET),
        jump_if_equal(9, ADVERTISEMENT, To::Ipv6),
        set(2, offsets.solicitation),
        Line::Label(To::Ipv6),
        copy(3, 10),
        add(3, KEY.into()),
        set(4, 16),
        Line::Label(To::Load),
        copy(1, 6),
        call(SKB_LOAD_BYTES),
        jump_unless_equal(0, 0, To::Pass),
    ];
    // The 35 bytes reach from the IPv6 field "next header" to the `ICMPv6` type.
    [&ipv4[..], &read(35), &ipv6].concat()
}

/// Looks up the address's lease, and jumps to `valid` with its array index in r8 if it has not expired. Otherwise continues with the local
/// node's permitted forwarder ([`Maps::forwarders`]) in r0.
#[rustfmt::skip]
fn lease(maps: Maps<'_>, valid: To) -> Lines {
    [
        &look_up(maps.addresses, KEY)[..],
        &[jump_if_equal(0, 0, To::Pass), load_u32(8, 0, 0), store_u32(10, BUFFER, 8)],
        &look_up(maps.leases, BUFFER),
        &[
            jump_if_equal(0, 0, To::Ended),
            load_u64(7, 0, 0),
            call(KTIME_GET_BOOT_NS),
            jump_if_less(0, 7, valid),
            Line::Label(To::Ended),
        ],
        &look_up(maps.forwarders, KEY),
        &[jump_if_equal(0, 0, To::Drop)],
    ].concat()
}

/// Passes health checks, and packets that the VIP's owner forwards, to the local node. Learns the owner's MAC address from gratuitous ARP
/// and neighbour advertisements.
#[rustfmt::skip]
fn forwarded() -> Lines {
    [
        &[copy(8, 0), write_u64(10, BUFFER, 0), set(2, SOURCE_MAC)][..],
        &read(6),
        &[
            load_u64(7, 10, BUFFER),                // r7: the sender of the packet
            jump_if_equal(9, 0, To::Packet),
            jump_if_equal(9, ADVERTISEMENT, To::Learn),
            jump_unless_equal(9, ARP, To::Drop),
            set(2, LEAVING.arp),
        ],
        &read(4),
        &[
            load_u32(0, 10, BUFFER),
            load_u32(1, 10, KEY + 12),
            jump_if_different(0, 1, To::Drop),      // In an announcement, the VIP is both sender and target.
            Line::Label(To::Learn),
            load_u64(0, 8, 0),
            jump_if_equal(0, ANYONE, To::Drop),
            store_u64(8, 0, 7),
            jump(To::Drop),

            Line::Label(To::Packet),
            load_u32(0, 6, INTERFACE),
            load_u64(1, 8, 8),
            jump_if_different(0, 1, To::Serve),     // No neighbour has learnt the VIP from this interface.
            load_u64(0, 8, 0),
            jump_if_equal(0, ANYONE, To::Serve),
            jump_if_same(0, 7, To::Serve),
            load_u32(0, 6, PROTOCOL),
            set(2, IPV4_HOP_LIMIT),
            jump_if_equal(0, IPV4, To::Hops),
            set(2, IPV6_HOP_LIMIT),
            Line::Label(To::Hops),
        ],
        &read(1),
        &[
            load_u8(0, 10, BUFFER),
            set(1, i32::from(ProbeMark::HOP_LIMIT) - 1), // IPVS counts as a hop.
            jump_if_less(0, 1, To::Drop),
            Line::Label(To::Serve),
            set(0, FOR_LOCAL_NODE),
            store_u32(6, PRIORITY, 0),
            jump(To::Pass),
        ],
    ].concat()
}

/// Drops a TCP reset that this machine sends from a VIP that it has just acquired.
#[rustfmt::skip]
fn resets(maps: Maps<'_>) -> Lines {
    [
        &[
            Line::Label(To::Valid),
            load_u32(1, 6, INGRESS_INTERFACE),
            jump_unless_equal(1, 0, To::Pass),
            load_u32(7, 6, PROTOCOL),
            set(2, IPV4_TCP[0]),
            set(9, IPV4_TCP[1]),
            jump_if_equal(7, IPV4, To::Flags),
            set(2, IPV6_TCP[0]),
            set(9, IPV6_TCP[1]),
            Line::Label(To::Flags),
        ][..],
        &read(1),
        &[jump_unless_equal(0, 0, To::Pass), load_u8(0, 10, BUFFER), jump_unless_equal(0, TCP, To::Pass), copy(2, 9)],
        &read(1),
        &[
            jump_unless_equal(0, 0, To::Pass),
            load_u8(0, 10, BUFFER),
            and(0, RST),
            jump_if_equal(0, 0, To::Pass),
            add(8, RESETS),
            store_u32(10, BUFFER, 8),
        ],
        &look_up(maps.leases, BUFFER),
        &[
            jump_if_equal(0, 0, To::Pass),
            load_u64(7, 0, 0),
            call(KTIME_GET_BOOT_NS),
            jump_if_less(0, 7, To::Drop),
            jump(To::Pass),
        ],
    ].concat()
}

fn verdicts() -> Lines {
    vec![
        Line::Label(To::Drop),
        set(0, TC_ACT_SHOT),
        exit(),
        Line::Label(To::Pass),
        set(0, TC_ACT_UNSPEC),
        exit(),
    ]
}

/// Copies packet bytes from the offset in r2 to the stack at [`BUFFER`]. Afterwards, r0 is 0 unless the packet is too short.
fn read(bytes: i32) -> [Line<To>; 5] {
    [copy(1, 6), copy(3, 10), add(3, BUFFER.into()), set(4, bytes), call(SKB_LOAD_BYTES)]
}

/// Looks up the key at stack offset `key` in `map`. Afterwards, r0 points to the value, or is 0.
fn look_up(map: BorrowedFd<'_>, key: i16) -> [Line<To>; 5] {
    let [first, second] = load_map(1, map);
    [first, second, copy(2, 10), add(2, key.into()), call(MAP_LOOKUP_ELEM)]
}
