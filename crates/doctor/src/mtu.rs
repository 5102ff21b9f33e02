//! Detects path MTU black holes: networks that silently drop large packets.

use std::net::IpAddr;

use config::text::shell_word;
use healthcheck::measure::answers_ping;
use kernel::host::next_hop;

use super::DoctorRun;

/// Common MTUs to try, down to the IPv6 minimum.
const MTUS: [u32; 3] = [1450, 1400, 1280];

/// A host that answers small pings but not large pings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlackHole {
    address: IpAddr,
    /// The largest common MTU at which the host answers pings, if any.
    mtu: Option<u32>,
}

impl BlackHole {
    /// Pings `address`, and returns a black hole if small packets get through but packets of `size` bytes do not.
    pub(super) async fn find(address: IpAddr, size: u32) -> Option<Self> {
        if !answers_ping(address, 0).await || answers_ping(address, size).await {
            return None;
        }
        for mtu in MTUS.into_iter().filter(|mtu| *mtu < size) {
            if answers_ping(address, mtu).await {
                return Some(Self { address, mtu: Some(mtu) });
            }
        }
        Some(Self { address, mtu: None })
    }
}

impl DoctorRun {
    /// The command that lowers the MTU of the route to the affected host. Lowering the interface's MTU would drop clients' packets.
    pub(super) fn limit_packets(&self, BlackHole { address, mtu }: BlackHole) -> String {
        let route = mtu.zip(next_hop(address, None)).and_then(|(mtu, hop)| {
            let via = hop.gateway.map_or_default(|gateway| format!(" via {gateway}"));
            let interface = shell_word(self.kernel.interface(hop.interface)?.as_str());
            Some(format!("ip route replace {address}{via} dev {interface} mtu {mtu}"))
        });
        route.unwrap_or_else(|| format!("tracepath {address}"))
    }
}
