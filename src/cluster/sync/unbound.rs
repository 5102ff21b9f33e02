//! Finds copies of connections that have arrived while the IPVS table lacked their realserver.
//!
//! The kernel binds a copy to its realserver only when a record of that copy arrives. lvsd can neither count nor end an unbound connection,
//! and an unbound template gives its client another realserver. For example, a check fails only on this director, or a director boots with
//! a stored `disable` that the cluster has since ended.

use std::sync::{Arc, Weak};

use ipvs::sync::{Record, records};
use ipvs::{Endpoint, ServiceId};
use tokio::sync::watch;

use super::Inputs;
use crate::kernel::connection_table::template_mark;
use crate::kernel::{Destinations, KernelState};

#[derive(Default)]
pub(super) struct Unbound {
    /// The destinations to which the unbound copies could belong.
    missing: Destinations,
    /// The latest state of the kernel that had none of these destinations.
    examined: Weak<KernelState>,
}

impl Unbound {
    /// Notes the realservers of `received` that `kernel` lacks.
    pub(super) fn note(&mut self, received: &[u8], kernel: &KernelState) {
        for candidates in records(received).flatten().filter_map(destinations) {
            if !candidates.iter().any(|destination| kernel.has_destination(*destination)) {
                self.missing.extend(candidates);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.missing.is_empty()
    }

    /// Waits until the table has a missing realserver. A new copy then binds its connections.
    pub(super) async fn until_any_returns(&mut self, inputs: &watch::Receiver<Inputs>) {
        let mut inputs = inputs.clone();
        loop {
            let kernel = Arc::clone(&inputs.borrow_and_update().kernel);
            if self.examined.as_ptr() != Arc::as_ptr(&kernel) {
                if self.missing.iter().any(|destination| kernel.has_destination(*destination)) {
                    return;
                }
                self.examined = Arc::downgrade(&kernel);
            }
            if inputs.changed().await.is_err() {
                std::future::pending().await
            }
        }
    }
}

/// The destinations to which a connection or a template can belong: with its own ports, or in a service for all ports.
pub(super) fn destinations(record: Record<'_>) -> Option<[(ServiceId, Endpoint); 2]> {
    let (service, realserver) = if record.is_mark_template() {
        template_mark(record.virtual_address()).zip(record.realserver())?
    } else {
        record.destination()?
    };
    let all_ports = match service {
        ServiceId::Address { protocol, endpoint } => {
            ServiceId::Address { protocol, endpoint: endpoint.any_port() }
        }
        mark @ ServiceId::Mark { .. } => mark,
    };
    Some([(service, realserver), (all_ports, realserver.any_port())])
}
