//! Captures the latest packets of a namespace. They are decoded only if the test fails.

use std::{
    collections::VecDeque,
    net::Ipv6Addr,
    os::fd::{AsRawFd, OwnedFd},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, socket};
use tokio::{task::JoinHandle, time::sleep};

use crate::runtime;

const KEPT: usize = 50;
const SNAP_LENGTH: usize = 256;
/// Reading each packet at once would keep the guest busy.
const READ_INTERVAL: Duration = Duration::from_millis(500);
/// More than fits into the socket's buffer. The limit ends the loop during a flood.
const READ_LIMIT: usize = 1000;

pub(super) struct Capture {
    records: Arc<Records>,
    reader: JoinHandle<()>,
}

struct Records {
    socket: OwnedFd,
    latest: Mutex<VecDeque<Vec<u8>>>,
}

impl Capture {
    /// Captures packets in the network namespace of the calling thread.
    pub(super) fn start() -> Self {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Packet, SockType::Datagram, flags, SockProtocol::EthAll)
            .expect("a packet socket");
        let records = Arc::new(Records { socket, latest: Mutex::default() });
        let reader = runtime().spawn({
            let records = Arc::clone(&records);
            async move {
                loop {
                    records.read();
                    sleep(READ_INTERVAL).await;
                }
            }
        });
        Self { records, reader }
    }

    /// Returns the packets in pcap format, oldest first.
    pub(super) fn pcap(&self) -> Vec<u8> {
        const LINKTYPE_LINUX_SLL2: u32 = 276;
        let mut file = Vec::new();
        file.extend(0xa1b2_c3d4_u32.to_le_bytes());
        file.extend([2, 0, 4, 0]);
        file.extend([0; 8]);
        file.extend(65_535_u32.to_le_bytes());
        file.extend(LINKTYPE_LINUX_SLL2.to_le_bytes());
        self.records.read();
        let latest = self.records.latest.lock().expect("the lock is not poisoned");
        latest.iter().for_each(|record| file.extend(record));
        file
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Records {
    fn read(&self) {
        let mut latest = self.latest.lock().expect("the lock is not poisoned");
        let mut buffer = [0; SNAP_LENGTH];
        for _ in 0..READ_LIMIT {
            let received = recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut buffer);
            let Ok((length, Some(from))) = received else { break };
            let packet = buffer.get(..length).unwrap_or(&buffer);
            if is_background_traffic(packet) {
                continue;
            }
            if latest.len() == KEPT {
                latest.pop_front();
            }
            latest.push_back(record(&from, packet));
        }
    }
}

/// Whether this is automatic IPv6 traffic, which would displace the packets of the test.
fn is_background_traffic(packet: &[u8]) -> bool {
    const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);
    const ALL_MLD_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x16);
    let address = |at| packet.get(at..at + 16).and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
    let is_ipv6 = packet.first().is_some_and(|first| first >> 4 == 6);
    let [Some(from), Some(to)] = [8, 24].map(|at| address(at).map(Ipv6Addr::from)) else {
        return false;
    };
    is_ipv6 && (from.is_unspecified() || to == ALL_ROUTERS || to == ALL_MLD_ROUTERS)
}

/// Returns a pcap record with a Linux "cooked" v2 header.
fn record(from: &LinkAddr, packet: &[u8]) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seconds = u32::try_from(now.as_secs()).unwrap_or(u32::MAX);
    let index = u32::try_from(from.ifindex()).unwrap_or_default();
    let length = u32::try_from(20 + packet.len()).unwrap_or(u32::MAX);
    let mut record = Vec::with_capacity(36 + packet.len());
    record.extend(seconds.to_le_bytes());
    record.extend(now.subsec_micros().to_le_bytes());
    record.extend(length.to_le_bytes());
    record.extend(length.to_le_bytes());
    // The kernel returns the protocol in network byte order, which the format requires.
    record.extend(from.protocol().to_ne_bytes());
    record.extend([0, 0]);
    record.extend(index.to_be_bytes());
    record.extend(from.hatype().to_be_bytes());
    record.push(from.pkttype());
    record.push(6);
    record.extend(from.addr().unwrap_or_default());
    record.extend([0, 0]);
    record.extend(packet);
    record
}
