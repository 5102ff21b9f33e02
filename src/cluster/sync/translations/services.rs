//! Tells which connections belong to services with source NAT or FTP.

use std::collections::BTreeMap;
use std::sync::Arc;

use ipvs::ServiceId;

use crate::cluster::sync::Inputs;
use crate::cluster::sync::mirror::Target;
use crate::kernel::nat::{ServiceSource, Source};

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
    kinds: BTreeMap<ServiceId, Option<SourceKind>>,
}

impl Services {
    pub(super) fn source_kind(&mut self, inputs: &Inputs, target: &Target) -> Option<SourceKind> {
        if !Arc::ptr_eq(&self.sources, &inputs.sources) {
            self.sources = Arc::clone(&inputs.sources);
            self.kinds = self.sources.iter().map(|service| (service.id, kind_of(service))).collect();
        }
        *target.destinations().find_map(|(service, _)| self.kinds.get(&service))?
    }
}

fn kind_of(service: &ServiceSource) -> Option<SourceKind> {
    match &service.source {
        Source::Translated(addresses) if addresses.is_empty() => Some(SourceKind::Masqueraded),
        _ if service.translated_until.is_some() => Some(SourceKind::Draining),
        _ => service.is_translated().then_some(SourceKind::Fixed),
    }
}
