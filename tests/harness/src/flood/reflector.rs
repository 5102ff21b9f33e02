//! Rules of nftables that continue forged connections, by turning each segment into its answer.
//!
//! With source NAT, a generator cannot know the address and port to which a realserver must answer. It therefore sends only the SYN, with
//! its [`Visit`] as the identification of the IP header. The answers keep that field.

use std::net::SocketAddrV4;

use super::Visit;
use super::segment::{ACK, FIN, RST, SYN};
use crate::network::Node;

const ALL_VISITS: &[Visit] = &[Visit::HalfOpen, Visit::Idle, Visit::Closed, Visit::Reset];
const ESTABLISHED: &[Visit] = &[Visit::Idle, Visit::Closed, Visit::Reset];

struct Answer {
    visits: &'static [Visit],
    /// The flags of the segment that gets this answer.
    to: u8,
    flags: u8,
    sequence: u32,
    acknowledgment: u32,
}

const OF_REALSERVER: [Answer; 4] = [
    Answer { visits: ALL_VISITS, to: SYN, flags: SYN | ACK, sequence: 0, acknowledgment: 1 },
    Answer { visits: &[Visit::Closed], to: ACK, flags: FIN | ACK, sequence: 1, acknowledgment: 1 },
    Answer { visits: &[Visit::Closed], to: FIN | ACK, flags: ACK, sequence: 2, acknowledgment: 2 },
    Answer { visits: &[Visit::Reset], to: ACK, flags: ACK, sequence: 1, acknowledgment: 1 },
];

const OF_CLIENT: [Answer; 3] = [
    Answer { visits: ESTABLISHED, to: SYN | ACK, flags: ACK, sequence: 1, acknowledgment: 1 },
    Answer { visits: &[Visit::Closed], to: FIN | ACK, flags: FIN | ACK, sequence: 1, acknowledgment: 2 },
    Answer { visits: &[Visit::Reset], to: ACK, flags: RST | ACK, sequence: 1, acknowledgment: 1 },
];

pub(super) fn answer_as_realserver(node: &Node, realserver: SocketAddrV4) {
    let reversal = format!(
        "ip daddr set ip saddr ip saddr set {} tcp dport set tcp sport tcp sport set {}",
        realserver.ip(),
        realserver.port()
    );
    install(node, "eth0", &reversal, &OF_REALSERVER);
}

/// The directors are at the router's `eth1`.
pub(super) fn answer_as_clients(router: &Node, service: SocketAddrV4) {
    let reversal = format!(
        "ip saddr set ip daddr ip daddr set {} tcp sport set tcp dport tcp dport set {}",
        service.ip(),
        service.port()
    );
    install(router, "eth1", &reversal, &OF_CLIENT);
}

/// Real connections pass, since their sequence numbers are random. Frames that the switch floods during a failover get no answer: those
/// answers would fill the neighbour table, which all namespaces share.
fn install(node: &Node, interface: &str, reversal: &str, answers: &[Answer]) {
    let rules = answers.iter().map(Answer::rule).collect::<Vec<_>>().join("; ");
    let forged = format!("meta pkttype host {}", matching(ALL_VISITS));
    let table = format!(
        "table netdev reflector {{
            chain reflect {{ {reversal} fwd ip to ip daddr device {interface}; }}
            chain forged {{ {rules}; drop; }}
            chain arriving {{ type filter hook ingress device {interface} priority 0; {forged} tcp sequence 0-2 goto forged; }}
        }}"
    );
    node.run(["nft", &table]);
}

impl Answer {
    fn rule(&self) -> String {
        let Self { visits, to, flags, sequence, acknowledgment } = self;
        format!(
            "{} tcp flags == {to} tcp flags set {flags} tcp sequence set {sequence} tcp ackseq set {acknowledgment} goto reflect",
            matching(visits)
        )
    }
}

fn matching(visits: &[Visit]) -> String {
    let numbers: Vec<_> = visits.iter().map(|visit| (*visit as u8).to_string()).collect();
    format!("ip id {{ {} }}", numbers.join(", "))
}
