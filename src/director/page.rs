//! Tells the main thread where to serve the status page.

use std::io::{self, ErrorKind};
use std::net::TcpListener;

use tokio::sync::watch;

use crate::config::{Config, StatusPage};

#[derive(Clone, PartialEq, Eq)]
pub struct PageSettings {
    pub page: StatusPage,
    /// Whether `listen` is a VIP or the link of a node. All nodes share the file, but only one node has such an address.
    has_address_of_one_node: bool,
    /// A witness gets `[status]` with the file of the directors, but not their certificate or their addresses.
    pub is_optional: bool,
}

impl PageSettings {
    fn of(config: &Config) -> Option<Self> {
        let page = config.status.clone()?;
        let nodes = config.cluster.iter().flat_map(|cluster| &cluster.nodes);
        let mut addresses = nodes.flat_map(|node| &node.links).copied().chain(config.vip_addresses());
        let has_address_of_one_node = addresses.any(|address| address == page.listen.ip());
        Some(Self { page, has_address_of_one_node, is_optional: config.is_witness })
    }

    /// Whether this error of `bind` only means that another node serves the page.
    #[must_use]
    pub fn is_served_elsewhere(&self, error: &io::Error) -> bool {
        self.has_address_of_one_node && error.kind() == ErrorKind::AddrNotAvailable
    }
}

#[derive(Default)]
pub(super) struct Page {
    settings: watch::Sender<Option<PageSettings>>,
}

impl Page {
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<PageSettings>> {
        self.settings.subscribe()
    }

    /// Unchanged settings are sent too, so that a reload makes a failed listener try again.
    pub(super) fn configure(&self, config: &Config) {
        self.settings.send_replace(PageSettings::of(config));
    }

    /// Returns a note if this machine cannot listen at the new address of `config`.
    pub(super) fn try_address(&self, config: &Config) -> Option<String> {
        let settings = PageSettings::of(config)?;
        let listen = settings.page.listen;
        let active = self.settings.borrow().as_ref().map(|active| active.page.listen);
        if active == Some(listen) || settings.is_optional {
            return None;
        }
        let error = TcpListener::bind(listen).err()?;
        let is_own_port = error.kind() == ErrorKind::AddrInUse
            && active.is_some_and(|active| active.port() == listen.port());
        if is_own_port || settings.is_served_elsewhere(&error) {
            return None;
        }
        Some(format!("the status page cannot listen at {listen}: {error}; correct `listen` in [status]"))
    }
}
