//! Sends clients a "tickle ACK", as CTDB does.
//!
//! A client that waits for an answer sends nothing, and only the client knows the sequence number that a reset needs. It replies to this
//! segment with an ACK (RFC 9293, 3.10.7.4), and the kernel answers that with a reset.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};
use std::{io, thread};

use nix::libc::{EAGAIN, ENOBUFS};
use socket2::Socket;

use crate::kernel::mirror::Established;
use crate::kernel::segments::{acknowledgement, socket};
use crate::support::threads;

/// One batch in each `INTERVAL` makes 50,000 segments per second, or 34 Mbit/s with IPv4 on Ethernet.
const BATCH: usize = 100;
const INTERVAL: Duration = Duration::from_millis(2);
/// How long a socket's buffer may stay full. A segment for a neighbour that does not answer stays there for 3 s.
const MAX_STALL: Duration = Duration::from_secs(5);

/// Blocks until the segments are sent. Returns whether all clients of this director's VIPs were sent one.
pub(super) fn send_all(connections: &[Established]) -> bool {
    let mut sockets = HashMap::new();
    let mut is_complete = true;
    let mut attempts = 0_usize;
    for connection in connections {
        let vip = connection.virtual_.address();
        match sockets.entry(vip).or_insert_with(|| socket(vip)) {
            Ok(socket) => {
                if attempts.is_multiple_of(BATCH) {
                    thread::sleep(reserve_batch());
                }
                attempts += 1;
                match send(socket, connection) {
                    Err(error) if is_buffer_full(&error) => return false,
                    result => is_complete &= result.is_ok(),
                }
            }
            // Binding the socket succeeds only on the director that has the VIP.
            Err(error) => is_complete &= error.kind() == io::ErrorKind::AddrNotAvailable,
        }
    }
    is_complete
}

/// Returns the time until the caller may send a batch. Concurrent expiries share the rate, and take turns.
fn reserve_batch() -> Duration {
    static NEXT: LazyLock<Mutex<Instant>> = LazyLock::new(|| Mutex::new(Instant::now()));
    let mut next = threads::lock(LazyLock::force(&NEXT));
    let now = Instant::now();
    let wait = next.saturating_duration_since(now);
    *next = now + wait + INTERVAL;
    wait
}

/// Even a blocking raw socket would not wait for room in its buffer (`__ip_append_data`).
fn send(socket: &Socket, connection: &Established) -> io::Result<usize> {
    let segment = acknowledgement(connection.virtual_, connection.client);
    let client = SocketAddr::new(connection.client.address(), 0);
    let start = Instant::now();
    loop {
        match socket.send_to(&segment, &client.into()) {
            Err(error) if is_buffer_full(&error) && start.elapsed() < MAX_STALL => thread::sleep(INTERVAL),
            result => return result,
        }
    }
}

fn is_buffer_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(EAGAIN | ENOBUFS))
}
