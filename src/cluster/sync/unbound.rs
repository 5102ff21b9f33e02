//! Finds copies of connections that have arrived before their realserver.
//!
//! The kernel binds a copy to its realserver only when a record of that copy arrives. An unbound connection is not counted, and an unbound
//! template gives its client another realserver. For example, a director boots with a stored `disable` that the cluster has since ended.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ipvs::Listing;
use ipvs::sync::records;

use super::Context;
use super::connections::Services;
use crate::config::Marks;
use crate::kernel::Destinations;

/// For so long after the start of a stream, a VIP can be about to return, and the cached listing would be too old.
const RETURN: Duration = Duration::from_secs(60);

pub(super) struct Unbound {
    began: Instant,
    /// The latest listing in which the missing realservers were sought.
    examined: Weak<Listing>,
    /// The IPVS table before the first record of the stream. `None` when the first copy is complete.
    before_copy: Option<Services>,
    /// The realservers that records have named, and that this table lacked.
    missing: Destinations,
}

impl Unbound {
    pub(super) async fn begin_copy(context: &Context) -> Self {
        // An outdated listing would cause a needless second copy after the return of a realserver.
        let listing = context.listings.read().await.unwrap_or_else(|_| context.listings.latest());
        Self {
            began: Instant::now(),
            examined: Weak::new(),
            before_copy: Some(Services::new(&listing, &context.inputs.borrow().marks)),
            missing: Destinations::new(),
        }
    }

    pub(super) fn note(&mut self, received: &[u8]) {
        let Some(services) = &self.before_copy else { return };
        for record in records(received).flatten() {
            if let Some((service, realserver)) =
                services.destination_of(record).or_else(|| record.destination())
                && !services.contains(service, realserver)
            {
                self.missing.insert((service, realserver));
            }
        }
    }

    pub(super) fn end_copy(&mut self) {
        self.before_copy = None;
    }

    /// Whether the table now has a missing realserver, so that a new copy would bind its connections.
    pub(super) async fn needs_new_copy(&mut self, context: &Context) -> bool {
        if self.before_copy.is_some() || self.missing.is_empty() {
            return false;
        }
        let mut listing = context.listings.latest();
        if self.began.elapsed() < RETURN {
            listing = context.listings.read().await.unwrap_or(listing);
        }
        if self.examined.ptr_eq(&Arc::downgrade(&listing)) {
            return false;
        }
        self.examined = Arc::downgrade(&listing);
        let services = Services::new(&listing, &Marks::default());
        self.missing.iter().any(|(service, realserver)| services.contains(*service, *realserver))
    }
}
