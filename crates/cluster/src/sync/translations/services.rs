//! Tells which connections belong to services with source NAT or FTP.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipvs::ServiceId;
use kernel::nat::{ServiceSource, Source};

use crate::sync::Inputs;
use crate::sync::mirror::Target;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceKind {
    /// An address of a VIP, or with FTP that of the client.
    Fixed,
    /// An address of the outgoing interface, which seldom moves.
    Masqueraded,
    /// The service has lost its source NAT. Only its older connections are translated.
    Draining,
}

/// An index of [`Inputs::sources`].
#[derive(Default)]
pub(super) struct Services {
    sources: Arc<Vec<ServiceSource>>,
    positions: BTreeMap<ServiceId, usize>,
}

impl Services {
    pub(super) fn source_kind(&mut self, inputs: &Inputs, target: &Target) -> Option<SourceKind> {
        if !Arc::ptr_eq(&self.sources, &inputs.sources) {
            self.sources = Arc::clone(&inputs.sources);
            self.positions = self.sources.iter().map(|service| service.id).zip(0..).collect();
        }
        let position = target.destinations().find_map(|(service, _)| self.positions.get(&service))?;
        kind_of(self.sources.get(*position)?, target.realserver.ip())
    }
}

fn kind_of(service: &ServiceSource, server: IpAddr) -> Option<SourceKind> {
    match service.source_for(server) {
        Source::Translated(addresses) if addresses.is_empty() => Some(SourceKind::Masqueraded),
        _ if service.translated_until.is_some() => Some(SourceKind::Draining),
        _ => service.is_translated().then_some(SourceKind::Fixed),
    }
}
