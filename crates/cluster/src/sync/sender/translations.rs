//! Sends conntrack entries in the way that the cluster's format level allows.

use std::collections::BTreeSet;

use failover::{Feature, VipId};
use ipvs::sync::Fields;
use kernel::nat::conntrack::transfer::ServiceFlow;

use super::{CopyKind, Sender};
use crate::peers::PeerError;
use crate::peers::message::{MAX_FLOWS, Message};
use crate::sync::translations::{BATCH, owner};

/// How the peer gets conntrack entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transfer {
    /// By a dump at each handover.
    Dump,
    /// In both ways, during the first copy after the format level has risen.
    Both,
    Continuous,
}

impl Sender<'_> {
    pub(super) fn follow_format_level(&mut self) {
        let level = self.context.inputs.borrow().format_level;
        let has_translations =
            self.context.inputs.borrow().has_source_nat && !self.context.owned().is_empty();
        if !level.has(Feature::Mirror) {
            self.transfer = Transfer::Dump;
            return;
        }
        match self.transfer {
            Transfer::Dump if has_translations => {
                self.transfer = Transfer::Both;
                self.begin_copy(CopyKind::Full);
            }
            Transfer::Both if self.copy.is_some() => {}
            _ => self.transfer = Transfer::Continuous,
        }
    }

    pub(super) async fn send_translations(&mut self, flows: &[ServiceFlow]) -> Result<(), PeerError> {
        if self.transfer != Transfer::Dump {
            for batch in flows.chunks(BATCH) {
                self.writer.send(&Message::Translations(batch.to_vec())).await?;
            }
        }
        Ok(())
    }

    /// Sends connections to a standby. The records come first, so that its mirror can note which translations it has.
    pub(super) async fn send_copies(&mut self, records: Vec<u8>) -> Result<(), PeerError> {
        let flows = self.flows_of(&records, |fields| !fields.has_ended());
        self.send_records(records, Message::Records).await?;
        self.send_translations(&flows).await
    }

    /// Sends connections to their new owner. The translations come first, since a packet that finds only its record gets any port.
    pub(super) async fn send_late(
        &mut self,
        records: Vec<u8>,
        message: fn(Vec<u8>) -> Message,
    ) -> Result<(), PeerError> {
        let flows = self.flows_of(&records, |_| true);
        self.send_translations(&flows).await?;
        self.send_records(records, message).await
    }

    fn flows_of(&self, records: &[u8], is_wanted: fn(&Fields<'_>) -> bool) -> Vec<ServiceFlow> {
        if self.transfer == Transfer::Dump {
            Vec::new()
        } else {
            owner::flows_of(self.context, records, is_wanted)
        }
    }

    pub(super) async fn send_dump(
        &mut self,
        flows: &[ServiceFlow],
        vips: &BTreeSet<VipId>,
    ) -> Result<(), PeerError> {
        let (detailed, mut plain): (Vec<ServiceFlow>, Vec<_>) =
            flows.iter().partition(|flow| flow.is_closed || flow.ftp.is_some());
        if self.moves.can_compare {
            for flows in detailed.chunks(MAX_FLOWS) {
                self.writer.send(&Message::DetailedFlows(flows.to_vec())).await?;
            }
        } else {
            // Earlier releases get the flows without details. A firewall may have assigned the helper for FTP.
            let addresses = self.context.settings.addresses(vips);
            plain.extend(
                detailed
                    .into_iter()
                    .map(|flow| ServiceFlow { ftp: None, ..flow })
                    .filter(|flow| flow.is_valid(&addresses)),
            );
        }
        for flows in plain.chunks(MAX_FLOWS) {
            self.writer.send(&Message::Flows(flows.to_vec())).await?;
        }
        Ok(())
    }
}
