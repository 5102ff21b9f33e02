// The eBPF programs of ../lease_filter.rs, which drop traffic for an address after its lease has expired. Run scripts/bpf after a change.
//
// | packet                  | ingress: dropped for     | egress: dropped for      |
// |-------------------------|--------------------------|--------------------------|
// | ARP                     | its target address       | its sender address       |
// | IPv4, IPv6              | its destination          | its source               |
// | neighbour solicitation  | the address it looks for | its source               |
// | neighbour advertisement | the address it announces | the address it announces |
//
// All other packets pass, and so do those for addresses that are not in the maps. For an address of which this machine is a realserver,
// the second row has exceptions: see ../lease_filter/local_node.rs.
//
// The ingress filter also logs the SYNs that it passes to leased addresses: see ../lease_filter/syn_log.rs.
//
// Without CAP_PERFMON, the verifier refuses to overwrite a part of a 64-bit stack slot in which a register was stored. So each variable on
// the stack has whole slots, and the buffers of bpf_skb_load_bytes are not initialised. That helper clears them if it fails.

#include <stdbool.h>
#include <stddef.h>

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char licence[] SEC("license") = "Dual MIT/GPL";

// The Rust code has constants with the same names and values.
#define SLOTS 1024
#define ANYONE 0
#define FOR_LOCAL_NODE 0x6c767364
#define NO_ADDRESS 0
#define RING_LENGTH 128
// `ProbeMark::HOP_LIMIT`, with which directors send health checks.
#define CHECK_HOP_LIMIT 255
// `ProbeMark::MARKS`, the firewall marks of checks through a VIP.
#define FIRST_CHECK_MARK 0x6c760000
#define LAST_CHECK_MARK 0x6c761f7f

// The distance in `leases` from the end of a lease to the time until which its TCP resets are dropped.
#define RESETS (SLOTS / 2)

#define DROP TC_ACT_SHOT
// TC_ACT_OK would skip the filters of other programs.
#define PASS TC_ACT_UNSPEC

// Offsets from the start of the Ethernet header, in packets without options or extension headers.
#define IPV4(field) (ETH_HLEN + offsetof(struct iphdr, field))
#define IPV6(field) (ETH_HLEN + offsetof(struct ipv6hdr, field))
#define IPV4_PAYLOAD (ETH_HLEN + sizeof(struct iphdr))
#define IPV6_PAYLOAD (ETH_HLEN + sizeof(struct ipv6hdr))
// RFC 826
#define ARP_SENDER (ETH_HLEN + 14)
#define ARP_TARGET (ETH_HLEN + 24)
// RFC 4861, sections 4.3 and 4.4
#define ND_TARGET (IPV6_PAYLOAD + 8)
#define ND_SOLICITATION 135
#define ND_ADVERTISEMENT 136
// RFC 9293, section 3.1
#define TCP_FLAGS 13
#define TCP_SYN 0x02
#define TCP_RST 0x04

#define OWN_STACK_SLOT __attribute__((aligned(8)))

enum hook { INGRESS, EGRESS };
enum kind { OTHER, IP, ARP, SOLICITATION, ADVERTISEMENT };

// An IPv6 address, or an IPv4 address as ::ffff:a.b.c.d.
struct address {
    __be64 high, low;
};

// The host that may forward packets to the local node.
struct forwarder {
    // Its MAC address in the first six bytes, ANYONE, or a value that no host has.
    __u64 mac;
    // The index of the VIP's interface.
    __u64 interface;
};

#define IPV4_FLOW (2 * 4 + 2 * 2)
#define IPV6_FLOW (2 * 16 + 2 * 2)
struct syn {
    __u64 time;
    __u32 is_ipv4;
    // The two addresses at the end of the IP header, and the two ports that follow them.
    __u8 flow[IPV6_FLOW];
};

// Before Linux 5.12, a program cannot increment and read a position atomically. With many rings, processors rarely meet at one.
#define RINGS 64
struct ring {
    __u64 position;
    struct syn entries[RING_LENGTH];
};

// This form of map definitions needs no BTF, so the object does not depend on paths, comments or unused parts of headers.
struct map {
    __u32 type, key_size, value_size, max_entries, flags;
};

// The slot in `leases` of each address. Other releases open this map and `leases` at an upgrade, so their layouts must not change.
struct map addresses SEC("maps") = {BPF_MAP_TYPE_HASH, sizeof(struct address), sizeof(__u32), 16 * SLOTS, BPF_F_NO_PREALLOC};
// Times in nanoseconds since boot.
struct map leases SEC("maps") = {BPF_MAP_TYPE_ARRAY, sizeof(__u32), sizeof(__u64), SLOTS, BPF_F_MMAPABLE};
// Has an entry for each address of the local node.
struct map forwarders SEC("maps") = {BPF_MAP_TYPE_HASH, sizeof(struct address), sizeof(struct forwarder), 16 * SLOTS, BPF_F_NO_PREALLOC};
// The MAC address of each interface that is the parent of a VIP's macvlan, by its index.
struct map parents SEC("maps") = {BPF_MAP_TYPE_HASH, sizeof(__u32), sizeof(__u64), SLOTS, BPF_F_NO_PREALLOC};
struct map syns SEC("maps") = {BPF_MAP_TYPE_ARRAY, sizeof(__u32), sizeof(struct ring), RINGS, 0};

// A summary of `addresses` by their last two bytes: NO_ADDRESS, or their slot plus 1. If they have different slots, the value lies
// beyond `leases`. This must be the only global variable, since ../lease_filter/address_map.rs expects it at the start of their memory.
volatile __u16 suffixes[1 << 16];

// Whether `leases` has this slot, and its time has not come yet. The cheaper clocks of the kernel lag after a pause of the machine.
static __always_inline bool is_running(__u64 slot) {
    // The key is the first half of `slot`: the object is little-endian.
    volatile __u64 *end = bpf_map_lookup_elem(&leases, &slot);
    return end && bpf_ktime_get_boot_ns() < *end;
}

static __always_inline bool has_protocol(struct __sk_buff *skb, __u16 protocol) {
    return skb->protocol == bpf_htons(protocol);
}

// Returns 0 if the packet is too short.
static __always_inline __u8 byte_at(struct __sk_buff *skb, __u32 offset) {
    __u8 byte OWN_STACK_SLOT;
    bpf_skb_load_bytes(skb, offset, &byte, sizeof byte);
    return byte;
}

static __always_inline __u64 source_mac(struct __sk_buff *skb) {
    __u64 mac_and_protocol;
    bpf_skb_load_bytes(skb, offsetof(struct ethhdr, h_source), &mac_and_protocol, sizeof mac_and_protocol);
    return mac_and_protocol & bpf_cpu_to_be64(0xffffffffffff0000);
}

static __always_inline bool read_ipv4(struct __sk_buff *skb, __u32 offset, struct address *address) {
    __be32 ipv4 OWN_STACK_SLOT;
    long error = bpf_skb_load_bytes(skb, offset, &ipv4, sizeof ipv4);
    *address = (struct address){0, bpf_cpu_to_be64(0xffff00000000 | bpf_ntohl(ipv4))};
    return !error;
}

static __always_inline bool read_ipv6(struct __sk_buff *skb, __u32 offset, struct address *address) {
    return bpf_skb_load_bytes(skb, offset, address, sizeof *address) == 0;
}

// Reads the address that the table at the top of this file names.
static __always_inline enum kind parse(struct __sk_buff *skb, enum hook hook, struct address *address) {
    if (has_protocol(skb, ETH_P_IP))
        return read_ipv4(skb, hook == INGRESS ? IPV4(daddr) : IPV4(saddr), address) ? IP : OTHER;
    if (has_protocol(skb, ETH_P_ARP))
        return read_ipv4(skb, hook == INGRESS ? ARP_TARGET : ARP_SENDER, address) ? ARP : OTHER;
    if (!has_protocol(skb, ETH_P_IPV6))
        return OTHER;
    __u8 icmp_type = byte_at(skb, IPV6(nexthdr)) == IPPROTO_ICMPV6 ? byte_at(skb, IPV6_PAYLOAD) : 0;
    if (icmp_type == ND_SOLICITATION)
        return read_ipv6(skb, hook == INGRESS ? ND_TARGET : IPV6(saddr), address) ? SOLICITATION : OTHER;
    if (icmp_type == ND_ADVERTISEMENT)
        return read_ipv6(skb, ND_TARGET, address) ? ADVERTISEMENT : OTHER;
    return read_ipv6(skb, hook == INGRESS ? IPV6(daddr) : IPV6(saddr), address) ? IP : OTHER;
}

// In gratuitous ARP, the VIP is both sender and target.
static __always_inline bool is_announcement(struct __sk_buff *skb, enum kind kind, const struct address *target) {
    struct address sender;
    return kind == ADVERTISEMENT || (kind == ARP && read_ipv4(skb, ARP_SENDER, &sender) && sender.low == target->low);
}

static __always_inline bool is_health_check(struct __sk_buff *skb) {
    // IPVS counts as a hop.
    return byte_at(skb, has_protocol(skb, ETH_P_IP) ? IPV4(ttl) : IPV6(hop_limit)) >= CHECK_HOP_LIMIT - 1;
}

static __always_inline bool is_forwarded(struct __sk_buff *skb) {
    return skb->ingress_ifindex != 0;
}

// The kernel's reset for a stray ACK has the mark of the check's socket, but not its hop limit (`tcp_v4_send_reset`).
static __always_inline bool is_own_check(struct __sk_buff *skb) {
    __u32 mark = skb->mark;
    return mark >= FIRST_CHECK_MARK && mark <= LAST_CHECK_MARK;
}

// The kernel's own resets, and almost all SYNs, have neither IP options nor extension headers.
static __always_inline bool has_tcp_flag(struct __sk_buff *skb, __u8 flag) {
    if (has_protocol(skb, ETH_P_IP))
        return byte_at(skb, IPV4(protocol)) == IPPROTO_TCP && (byte_at(skb, IPV4_PAYLOAD + TCP_FLAGS) & flag);
    return byte_at(skb, IPV6(nexthdr)) == IPPROTO_TCP && (byte_at(skb, IPV6_PAYLOAD + TCP_FLAGS) & flag);
}

// Passes the packet.
static __noinline int log_syn(struct __sk_buff *skb) {
    __u64 time = bpf_ktime_get_boot_ns();
    // Multiplicative hashing, since the lowest bits of some clocks never change.
    __u64 index = time * 0x9e3779b97f4a7c15 / (~0ULL / RINGS + 1);
    struct ring *ring = bpf_map_lookup_elem(&syns, &index);
    if (!ring)
        return PASS;
    struct syn *syn = &ring->entries[ring->position++ % RING_LENGTH];
    bool is_ipv4 = has_protocol(skb, ETH_P_IP);
    syn->time = time;
    syn->is_ipv4 = is_ipv4;
    bpf_skb_load_bytes(skb, is_ipv4 ? IPV4(saddr) : IPV6(saddr), syn->flow, is_ipv4 ? IPV4_FLOW : IPV6_FLOW);
    return PASS;
}

// The hooks of a macvlan's parent also see the frames of containers, which must still reach the next owner. A broadcast is for them too.
static __always_inline bool is_of_sibling(struct __sk_buff *skb, enum hook hook) {
    __u64 interface = skb->ifindex;
    __u64 *mac = bpf_map_lookup_elem(&parents, &interface);
    if (!mac)
        return false;
    return hook == INGRESS ? skb->pkt_type != PACKET_HOST : source_mac(skb) != *mac;
}

// Passes health checks, and packets that the VIP's owner forwards, to the local node. Learns the owner's MAC address from announcements.
static __always_inline int local_node_verdict(struct __sk_buff *skb, enum kind kind, const struct address *address) {
    struct forwarder *forwarder = bpf_map_lookup_elem(&forwarders, address);
    if (!forwarder)
        return DROP;
    __u64 sender = source_mac(skb);
    if (kind != IP) {
        if (is_announcement(skb, kind, address) && forwarder->mac != ANYONE)
            forwarder->mac = sender;
        return DROP;
    }
    // On other interfaces, no neighbour has learnt the VIP from this machine.
    bool is_restricted = skb->ifindex == forwarder->interface && forwarder->mac != ANYONE;
    if (is_restricted && sender != forwarder->mac && !is_health_check(skb))
        return DROP;
    skb->priority = FOR_LOCAL_NODE;
    return PASS;
}

// The two verdicts are not inlined, so that the fast path need not save the registers that they use.
static __noinline int ingress_verdict(struct __sk_buff *skb) {
    struct address address;
    enum kind kind = parse(skb, INGRESS, &address);
    __u32 *slot = kind == OTHER ? NULL : bpf_map_lookup_elem(&addresses, &address);
    if (!slot)
        return PASS;
    if (!is_running(*slot))
        return local_node_verdict(skb, kind, &address) == PASS || is_of_sibling(skb, INGRESS) ? PASS : DROP;
    return kind == IP && has_tcp_flag(skb, TCP_SYN) ? log_syn(skb) : PASS;
}

static __noinline int egress_verdict(struct __sk_buff *skb) {
    struct address address;
    enum kind kind = parse(skb, EGRESS, &address);
    __u32 *entry = kind == OTHER ? NULL : bpf_map_lookup_elem(&addresses, &address);
    if (!entry)
        return PASS;
    __u64 slot = *entry;
    if (!is_running(slot))
        return (kind == IP && bpf_map_lookup_elem(&forwarders, &address)) || is_of_sibling(skb, EGRESS) ? PASS : DROP;
    // With source NAT, a check has the VIP as its source. Without its reset, the next check from that port would time out.
    if (kind != IP || is_forwarded(skb) || is_own_check(skb))
        return PASS;
    // A new owner must not reset the connections that IPVS does not know yet.
    return has_tcp_flag(skb, TCP_RST) && is_running(slot + RESETS) ? DROP : PASS;
}

// What the fast path knows about a packet.
enum shortcut { UNKNOWN, PASSES, PASSES_AS_SYN };

// Judges an IP packet whichever address with this suffix it has. Its linear part ends at `end`.
static __always_inline enum shortcut by_suffix(struct __sk_buff *skb, enum hook hook, const __u16 *suffix, const __u8 *protocol,
                                               const __u8 *payload, const __u8 *end) {
    __u64 entry = suffixes[*suffix];
    if (entry == NO_ADDRESS)
        return PASSES;
    if (hook == EGRESS && !is_forwarded(skb))
        return UNKNOWN;
    if (hook == INGRESS && *protocol == IPPROTO_TCP) {
        if (payload + TCP_FLAGS + 1 > end)
            return UNKNOWN;
        if (payload[TCP_FLAGS] & TCP_SYN)
            return is_running(entry - 1) ? PASSES_AS_SYN : UNKNOWN;
    }
    return is_running(entry - 1) ? PASSES : UNKNOWN;
}

// The fast path: recognises most packets that pass, without copying or hashing their address. It never drops a packet.
static __always_inline enum shortcut fast_path(struct __sk_buff *skb, enum hook hook) {
    void *frame = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
    if (__builtin_expect(has_protocol(skb, ETH_P_IP), true)) {
        struct iphdr *ip = frame + ETH_HLEN;
        __u16 *address = (__u16 *)(hook == INGRESS ? &ip->daddr : &ip->saddr);
        if (frame + IPV4_PAYLOAD > end)
            return UNKNOWN;
        return by_suffix(skb, hook, &address[1], &ip->protocol, frame + IPV4_PAYLOAD, end);
    }
    struct ipv6hdr *ip = frame + ETH_HLEN;
    __u16 *address = (__u16 *)(hook == INGRESS ? &ip->daddr : &ip->saddr);
    if (!has_protocol(skb, ETH_P_IPV6) || frame + IPV6_PAYLOAD > end || ip->nexthdr == IPPROTO_ICMPV6)
        return UNKNOWN;
    return by_suffix(skb, hook, &address[7], &ip->nexthdr, frame + IPV6_PAYLOAD, end);
}

SEC("classifier") int fast_ingress(struct __sk_buff *skb) {
    enum shortcut shortcut = fast_path(skb, INGRESS);
    if (shortcut == PASSES)
        return PASS;
    return shortcut == PASSES_AS_SYN ? log_syn(skb) : ingress_verdict(skb);
}

SEC("classifier") int fast_egress(struct __sk_buff *skb) {
    return fast_path(skb, EGRESS) == PASSES ? PASS : egress_verdict(skb);
}

// Without CAP_PERFMON, Linux 5.10 refuses the fast path, because it compares pointers. These programs give the same verdicts.
SEC("classifier") int plain_ingress(struct __sk_buff *skb) {
    return ingress_verdict(skb);
}

SEC("classifier") int plain_egress(struct __sk_buff *skb) {
    return egress_verdict(skb);
}
