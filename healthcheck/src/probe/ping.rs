//! Sends an ICMP echo request and waits for the reply.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use etherparse::checksum::Sum16BitWords;

use super::{Attempt, ProbeResult, Result};
use crate::dialer::{self, IcmpSocket};
use crate::random::random;
use crate::{Code, Origin};

/// The size of the receive buffer: room for the longest IPv4 header and an echo reply.
const MAX_PACKET: usize = 60 + 24;

/// The offsets of an echo message's identifier and sequence number.
const IDENTIFIER: usize = 4;
const SEQUENCE: usize = 6;

pub(super) async fn check(attempt: &Attempt<'_>) -> Result {
    attempt
        .step(Code::L4Timeout, "no answer", async {
            let time = ping(attempt.address, attempt.origin, 0).await;
            let time = time.map_err(|error| ProbeResult::io_error(Code::L4Connection, &error))?;
            Ok(ProbeResult::new(Code::L4Ok, format!("answered after {:.3} ms", time.as_secs_f64() * 1e3)))
        })
        .await
}

/// Sends an ICMP echo request of at least `length` bytes, and returns the round-trip time.
pub(crate) async fn ping(address: SocketAddr, origin: &Origin, length: usize) -> io::Result<Duration> {
    let random = [random(), random()].map(u64::to_ne_bytes);
    let [[high, low, ..], _] = random;
    let identifier = u16::from_be_bytes([high, low]);
    let IcmpSocket { socket, is_raw } = dialer::icmp(address, origin, identifier)?;
    let echo = Echo::new(address, is_raw, random);

    let start = Instant::now();
    let mut request = echo.request.clone();
    // Padding with zeros does not change the checksum.
    request.resize(length.max(request.len()), 0);
    socket.send(&request).await?;

    let mut buffer = [0; MAX_PACKET];
    loop {
        let received = socket.recv(&mut buffer).await?;
        if buffer.get(..received).is_some_and(|packet| echo.is_answered_by(packet)) {
            return Ok(start.elapsed());
        }
    }
}

/// An echo request (RFC 792, RFC 4443), and what identifies its reply.
///
/// ```text
///  0      1      2          4            6          8       20
/// +------+------+----------+------------+----------+-------+
/// | type | code | checksum | identifier | sequence | token |
/// +------+------+----------+------------+----------+-------+
/// ```
struct Echo {
    request: Vec<u8>,
    /// The ICMP type of the echo reply.
    reply_type: u8,
    /// Whether the echo reply comes with its IPv4 header.
    has_ip_header: bool,
    /// The offset from which on the echo reply must equal the request. For a datagram socket, the kernel replaces the identifier, and
    /// checks it itself.
    compared_from: usize,
}

impl Echo {
    /// Identifier, sequence number and token are random, so that only a host that received the request can reply.
    fn new(address: SocketAddr, is_raw: bool, random: [[u8; 8]; 2]) -> Self {
        let (request_type, reply_type) = if address.is_ipv4() { (8, 0) } else { (128, 129) };
        let data = random.concat();
        let message = |checksum: [u8; 2]| [&[request_type, 0], &checksum[..], &data].concat();
        Self {
            request: message(checksum(&message([0, 0]))),
            reply_type,
            has_ip_header: is_raw && address.is_ipv4(),
            compared_from: if is_raw { IDENTIFIER } else { SEQUENCE },
        }
    }

    fn is_answered_by(&self, packet: &[u8]) -> bool {
        let header_length = match packet.first() {
            Some(first) if self.has_ip_header => usize::from(first & 0xf) * 4,
            _ => 0,
        };
        let message = packet.get(header_length..).unwrap_or_default();
        message.starts_with(&[self.reply_type, 0])
            && message.get(self.compared_from..self.request.len()) == self.request.get(self.compared_from..)
    }
}

/// The internet checksum (RFC 1071). For IPv6, the kernel computes it, because it covers the addresses.
fn checksum(message: &[u8]) -> [u8; 2] {
    Sum16BitWords::new().add_slice(message).ones_complement().to_ne_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const V4: &str = "192.0.2.1:0";
    const V6: &str = "[2001:db8::1]:0";

    #[test]
    fn a_reply_is_recognised_by_its_type_and_payload() {
        /// Turns the request into a reply, which may be wrong.
        type Answer = fn(&mut Vec<u8>);
        // (name, target, raw, answer, is ours)
        let cases: [(&str, &str, bool, Answer, bool); 11] = [
            ("datagram", V4, false, |packet| packet[0] = 0, true),
            (
                "datagram, the kernel's identifier",
                V4,
                false,
                |packet| (packet[0], packet[4]) = (0, !packet[4]),
                true,
            ),
            ("datagram over IPv6", V6, false, |packet| packet[0] = 129, true),
            ("raw over IPv6", V6, true, |packet| packet[0] = 129, true),
            (
                "raw over IPv6, another identifier",
                V6,
                true,
                |packet| (packet[0], packet[4]) = (129, !packet[4]),
                false,
            ),
            ("raw", V4, true, |packet| *packet = [&[0x46; 24][..], &[0], &packet[1..]].concat(), true),
            ("raw, cut inside the header", V4, true, |packet| *packet = vec![0x4f; 20], false),
            ("our own request", V4, false, |_| {}, false),
            ("another sequence", V4, false, |packet| (packet[0], packet[7]) = (0, !packet[7]), false),
            ("another token", V4, false, |packet| (packet[0], packet[19]) = (0, !packet[19]), false),
            ("empty", V4, false, Vec::clear, false),
        ];
        for (name, target, raw, answer, ours) in cases {
            let echo = Echo::new(target.parse().unwrap(), raw, [[1; 8], [2; 8]]);
            let mut packet = echo.request.clone();
            answer(&mut packet);
            assert_eq!(echo.is_answered_by(&packet), ours, "{name}");
        }
    }

    #[test]
    fn the_checksum_matches_rfc_1071() {
        // The RFC's example sums up to ddf2.
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), [!0xdd, !0xf2]);
        assert_eq!(checksum(&[0x01]), [!0x01, !0x00]);
    }

    proptest! {
        #[test]
        fn a_message_with_its_checksum_sums_up_to_zero(random: [[u8; 8]; 2]) {
            prop_assert_eq!(checksum(&Echo::new(V4.parse().unwrap(), true, random).request), [0, 0]);
        }

        #[test]
        fn packets_never_cause_a_panic(packet: Vec<u8>, raw: bool) {
            prop_assert!(!Echo::new(V4.parse().unwrap(), raw, [[1; 8], [2; 8]]).is_answered_by(&packet));
        }
    }
}
