//! Enforces leases on the further interfaces that answer ARP for VIPs.

use std::collections::BTreeSet;
use std::io;

use support::format::error_text;

use super::{Error, LeaseFilter};

/// An interface that answers ARP for the addresses of another interface. Both are given by their indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Answering {
    pub interface: u32,
    pub for_interface: u32,
    /// The MAC address of `interface`, if `for_interface` is a macvlan on it.
    pub parent_mac: Option<[u8; 6]>,
}

impl LeaseFilter {
    /// [`insert`](Self::insert) attaches the filter to these interfaces too.
    pub fn set_answering(&mut self, answering: &BTreeSet<Answering>) {
        if *answering == self.answering {
            return;
        }
        for former in std::mem::replace(&mut self.answering, answering.clone()) {
            self.detach_unused(former.interface);
            let _ = self.parents.remove(&former.interface);
        }
        for further in answering {
            if let Some(mac) = further.parent_mac {
                let mut padded = [0; 8];
                padded[..6].copy_from_slice(&mac);
                // The map has room for more parents than a cluster has VIPs.
                let _ = self.parents.insert(&further.interface, &padded, 0);
            }
        }
    }

    /// Attaches the filter to all interfaces that answer for this one, and returns the first error.
    pub(super) fn attach_answering(&mut self, vip_interface: u32) -> Result<(), Error> {
        let mut first_error = None;
        for further in self.answering.iter().filter(|further| further.for_interface == vip_interface) {
            let interface = further.interface;
            let result = self.attachments.attach(interface).and_then(|()| match further.parent_mac {
                // A parent lets requests pass, and needs the filter for its replies.
                Some(_) => self.attachments.check(interface),
                None => self.attachments.check_bypass(interface),
            });
            if let Err(error) = result {
                first_error.get_or_insert_with(|| {
                    format!("number {interface} in `ip link`: {}", error_text(&error))
                });
            }
        }
        match first_error {
            Some(why) => Err(Error {
                operation: "a further interface answers ARP for the VIP",
                cause: io::Error::other(why),
            }),
            None => Ok(()),
        }
    }
}
