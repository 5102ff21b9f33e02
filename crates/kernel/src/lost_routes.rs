//! Puts back the routes that the kernel removes together with the last IPv4 address of an interface, such as the default route.
//!
//! Otherwise the machine would be cut off when a VIP is replaced, or leaves for a while, on an interface without another address.

use std::collections::BTreeMap;
use std::io;

use config::Interface;
use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use nix::libc;

use super::netlink::{NetlinkClient, is};
use super::rtnetlink;

/// The saved routes through each interface that has lost addresses, by interface index.
#[derive(Debug, Default)]
pub(super) struct LostRoutes(BTreeMap<u32, Vec<Vec<u8>>>);

impl LostRoutes {
    /// Remembers the routes through an interface that is about to lose its last address, or its secondary addresses.
    pub(super) fn save(&mut self, index: u32, interface: &Interface) {
        if let Err(error) = self.try_save(index) {
            tracing::warn!(%error, %interface, "the routes of an interface are lost with its addresses");
        }
    }

    fn try_save(&mut self, interface: u32) -> io::Result<()> {
        // With strict checking, the kernel dumps only the requested routes. A director can have a million other routes.
        let mut requests = NetlinkClient::open_strict(libc::NETLINK_ROUTE)?;
        let routes =
            requests.request(libc::RTM_GETROUTE, NLM_F_DUMP, &rtnetlink::routes_through_body(interface))?;
        let routes = routes.into_iter().filter(|body| rtnetlink::is_configured_route(body, interface));
        self.0.entry(interface).or_default().extend(routes.map(rtnetlink::added_route_body));
        Ok(())
    }

    /// Restores an interface's saved routes after it has got an address. Routes that the kernel still refuses wait for the next address.
    pub(super) fn restore(&mut self, interface: u32, requests: &mut NetlinkClient) {
        let Some(mut routes) = self.0.remove(&interface) else { return };
        // Repeat while there is progress: the kernel lists the default route first, but accepts a gateway only if it has a route to it.
        loop {
            let count = routes.len();
            routes.retain(|body| {
                let added = requests.request(libc::RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, body);
                added.is_err_and(|error| !is(&error, &[libc::EEXIST]))
            });
            if routes.is_empty() {
                return;
            }
            if routes.len() == count {
                break;
            }
        }
        self.0.insert(interface, routes);
    }
}
