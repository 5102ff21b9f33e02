//! Reads the length of a UDP socket's receive queue. The backup daemon's socket belongs to the kernel, and has no file descriptor.

use std::fs;
use std::io;
use std::net::SocketAddrV4;

const SOCKETS: &str = "/proc/net/udp";
/// Each `read` continues at a position in the list of sockets, and skips a line if any program has closed an earlier socket meanwhile.
/// A socket counts as closed only if this many passes lack its line.
const PASSES: usize = 16;

/// The number of bytes in the receive queue of the socket with this local address, or `None` if there is no such socket.
pub(super) fn length(address: SocketAddrV4) -> io::Result<Option<u64>> {
    for _ in 0..PASSES {
        let sockets = fs::read_to_string(SOCKETS)?;
        if let Some(length) = parse_length(&sockets, address) {
            return Ok(Some(length));
        }
    }
    Ok(None)
}

/// Finds the length in a line such as
/// `42: 510000E0:2290 00000000:0000 07 00000000:00000900 00:00000000 00000000 0 0 31337 2 0000000000000000 0`.
fn parse_length(sockets: &str, address: SocketAddrV4) -> Option<u64> {
    // The kernel prints the address as a number in the machine's byte order.
    let address = format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port());
    let mut lines = sockets.lines().map(str::split_ascii_whitespace);
    let mut fields = lines.find(|fields| fields.clone().nth(1) == Some(&address))?;
    let (_, received) = fields.nth(4)?.split_once(':')?;
    u64::from_str_radix(received, 16).ok()
}

#[cfg(test)]
mod tests {
    mod properties;

    use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
    use std::thread;

    use super::super::{GROUP, SYNC_DAEMON_PORT};
    use super::{length, parse_length};

    const DAEMON: SocketAddrV4 = SocketAddrV4::new(GROUP, SYNC_DAEMON_PORT);

    fn bind() -> UdpSocket {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()
    }

    fn address_of(socket: &UdpSocket) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, socket.local_addr().unwrap().port())
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn the_queue_of_the_backup_daemon_is_found() {
        let title = "   sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode ref\n";
        let other = "  4: 0100007F:2290 00000000:0000 07 00000000:00000FFF 00:00000000 00000000     0        0 1 2 0 0\n";
        let daemon = " 42: 510000E0:2290 00000000:0000 07 00000000:00000900 00:00000000 00000000     0        0 1 2 0 7\n";
        assert_eq!(parse_length(&[title, other, daemon].concat(), DAEMON), Some(0x900));
        assert_eq!(parse_length(&[title, other].concat(), DAEMON), None);
    }

    #[test]
    fn a_socket_is_found_while_other_sockets_are_closed() {
        let sockets: Vec<_> = (0..32).map(|_| bind()).collect();
        let reader = thread::spawn(move || {
            for socket in sockets.iter().cycle().take(2000) {
                assert_eq!(length(address_of(socket)).unwrap(), Some(0));
            }
        });
        while !reader.is_finished() {
            drop(bind());
        }
        reader.join().unwrap();
    }

    #[test]
    fn a_missing_socket_has_no_queue() {
        // No bound socket has port 0.
        assert_eq!(length(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)).unwrap(), None);
    }
}
