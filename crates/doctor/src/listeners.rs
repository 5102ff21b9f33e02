//! The sockets at which the programs of this machine wait for clients, from `/proc/net`.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

use ipvs::Protocol;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) inode: u64,
}

/// The listening sockets of TCP, or the unconnected sockets of UDP.
pub(crate) fn listeners(protocol: Protocol) -> Vec<Listener> {
    let files =
        ["", "6"].map(|family| File::open(format!("/proc/thread-self/net/{}{family}", protocol.name())));
    let lines =
        files.into_iter().flatten().flat_map(|file| BufReader::new(file).lines().map_while(Result::ok));
    lines.filter_map(|line| parse(&line)).collect()
}

fn parse(line: &str) -> Option<Listener> {
    let mut columns = line.split_whitespace();
    let address = socket_address(columns.nth(1)?)?;
    let peer = socket_address(columns.next()?)?;
    let inode = columns.nth(6)?.parse().ok()?;
    (peer.port() == 0).then_some(Listener { address, inode })
}

/// Parses a text such as `0100007F:0035`. The kernel prints the address as 32-bit numbers in the machine's byte order.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (digits, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(digits.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => IpAddr::from(ipv4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_listening_socket_is_found_and_its_connections_are_not() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _connection = TcpStream::connect(address).unwrap();
        let found = listeners(Protocol::Tcp).into_iter().filter(|found| found.address == address);
        assert_eq!(found.count(), 1);
    }
}
