//! The temporary nftables table that traces the probe, and keeps its packets from strangers.
//!
//! Inside this machine, the probe has a reserved, remote source address. With an address of the director, the firewall and conntrack would
//! treat it unlike a client, and its answers would not be forwarded. The table replaces this source before the probe leaves, and drops all
//! packets to it.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipvs::Family;
use kernel::nat::{ip_keyword, nft};
use strum::{EnumString, IntoStaticStr, VariantArray};

pub(super) const NAME: &str = "lvsd_doctor";
/// How long the rules work if the daemon crashes. It outlasts an examination, and the 63 s in which Linux repeats a SYN-ACK.
const LIFETIME: &str = "2m";

/// The packet priority by which a probe is recognised inside a tunnel.
const TAG: &str = "6c76:6472";

/// The probe's source inside this machine: the neighbour of `NAT_SOURCES`, which are local while checks use them.
pub(super) const fn client(family: Family) -> IpAddr {
    match family {
        Family::V4 => IpAddr::V4(Ipv4Addr::new(198, 18, 0, 2)),
        Family::V6 => IpAddr::V6(Ipv6Addr::new(0x2001, 2, 0, 0, 0, 0, 0, 2)),
    }
}

/// How far a probe goes, and with which source it leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    /// The probe ends just before IPVS.
    Entry,
    /// The realserver answers to this address of the director. Conntrack does not see the answer, as with a real client.
    Direct(IpAddr),
    /// The realserver answers through the director, to this address or to the one that source NAT has set.
    Nat(IpAddr),
}

/// A chain of the table. The last checkpoint in the trace of a lost packet locates the loss, even if nftables has not caused it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Checkpoint {
    Prerouting,
    Routing,
    Input,
    Ipvs,
    /// IPVS has left the packet to this machine's own sockets.
    Delivery,
    Forward,
    Output,
    Postrouting,
    Departure,
}

impl Checkpoint {
    const fn hook(self) -> (&'static str, i32) {
        const FIRST: i32 = -100_000;
        const LAST: i32 = 100_000;
        match self {
            Self::Prerouting => ("prerouting", FIRST),
            Self::Routing => ("prerouting", LAST),
            Self::Input => ("input", FIRST),
            // IPVS has the priorities 98 and 99.
            Self::Ipvs => ("input", 96),
            Self::Delivery => ("input", 101),
            Self::Forward => ("forward", FIRST),
            Self::Output => ("output", FIRST),
            Self::Postrouting => ("postrouting", FIRST),
            Self::Departure => ("postrouting", LAST),
        }
    }

    /// Answers are recognised by their acknowledgement number, since source NAT can give them any address and port.
    fn rules(self, family: Family, mode: Mode, sequence: u32) -> Vec<String> {
        let ip = ip_keyword(family);
        let client = client(family);
        let request = format!("{ip} saddr {client}");
        let syn_ack = format!("tcp ackseq {sequence}");
        let answer = format!("tcp ackseq {{ {sequence}, {} }}", sequence.wrapping_add(1));
        let mut rules = match self {
            Self::Prerouting => {
                vec![format!("{request} meta nftrace set 1"), format!("{syn_ack} meta nftrace set 1")]
            }
            // If the scheduler selects direct routing or a tunnel instead of NAT, the realserver would answer past this director.
            Self::Departure => vec![
                format!("{ip} daddr {client} drop"),
                format!("{request} fib daddr type local drop"),
                format!("meta priority {TAG} meta l4proto != tcp drop"),
            ],
            // A request that is forwarded has missed IPVS, and could reach any host.
            Self::Forward => vec![format!("{request} drop")],
            _ => Vec::new(),
        };

        let rule_of_mode = match (self, mode) {
            (Self::Prerouting, Mode::Direct(source)) => Some(format!("{ip} daddr {source} {answer} drop")),
            (Self::Prerouting, Mode::Nat(source)) => {
                Some(format!("{ip} daddr {source} {answer} {ip} daddr set {client}"))
            }
            (Self::Ipvs, Mode::Entry) => Some(format!("{request} drop")),
            (Self::Ipvs, Mode::Nat(_)) => Some(format!("{request} meta priority set {TAG}")),
            // A tunnel hides the source from later hooks.
            (Self::Ipvs, Mode::Direct(source)) | (Self::Departure, Mode::Nat(source)) => {
                Some(format!("{request} {ip} saddr set {source}"))
            }
            _ => None,
        };
        rules.extend(rule_of_mode);
        rules
    }
}

/// Deletes the table when dropped.
pub(super) struct Table;

impl Table {
    /// Replaces the table. `sequence` is the sequence number that follows the probe's SYN.
    pub(super) fn install(family: Family, mode: Mode, sequence: u32) -> Result<Self, nft::Error> {
        // The set matches all packets until it expires. After a set of `meta nfproto`, nft 1.1.3 would refuse the rest of a rule.
        let mut script = format!(
            "{}table inet {NAME} {{\nset alive {{ type pkt_type; timeout {LIFETIME}; elements = {{ host, broadcast, multicast, other }}; }}\n",
            nft::deletion(NAME)
        );
        for &checkpoint in Checkpoint::VARIANTS {
            let name = <&str>::from(checkpoint);
            let (hook, priority) = checkpoint.hook();
            let _ = writeln!(script, "chain {name} {{\ntype filter hook {hook} priority {priority};");
            for rule in checkpoint.rules(family, mode, sequence) {
                let _ = writeln!(script, "meta pkttype @alive {rule}");
            }
            script.push_str("}\n");
        }
        script.push_str("}\n");
        nft::run(&["-f", "-"], &script)?;
        Ok(Self)
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if let Err(error) = nft::run(&["-f", "-"], &nft::deletion(NAME)) {
            tracing::warn!(%error, "the table {NAME} stays, but its rules expire");
        }
    }
}
