//! Measures which sizes of packets reach a host.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::timeout;

use crate::Origin;
use crate::probe::ping::ping;

const TIMEOUT: Duration = Duration::from_millis(700);

/// Whether a host answers an ICMP echo request of `size` bytes, including the IP header, within three attempts. The kernel fragments the
/// request if it knows of a smaller path MTU, which it may learn from the first attempt.
pub async fn answers_ping(address: IpAddr, size: u32) -> bool {
    let header = if address.is_ipv4() { 20 } else { 40 };
    let length = usize::try_from(size.saturating_sub(header)).unwrap_or_default();
    for _ in 0..3 {
        if let Ok(Ok(_)) =
            timeout(TIMEOUT, ping(SocketAddr::new(address, 0), &Origin::default(), length)).await
        {
            return true;
        }
    }
    false
}
