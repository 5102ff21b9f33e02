//! Sends the claims of a pair, and receives those of the partner and the answers of the gateway.
//!
//! A claim replaces a heartbeat, so the cluster thread does this itself: the takeover thread, which sends all other ARP, can wait for the
//! kernel for seconds. That thread only chooses the [`GatewayPath`].

use std::os::fd::AsFd;

use failover::NodeId;
use failover::claim::{Claim, Pace, SenderTag, Senders};
use failover::claim_frames::Received;
use failover::core::Event;
use failover::packet::PacketError;
use kernel::neighbour::MacAddr;
use kernel::neighbour::gateway::{BATCH, ClaimSockets, GatewayPath};

use super::relay::Relay;
use super::settings::ClaimSettings;
use super::takeover::neighbours::link_probe::Claiming;

#[derive(Default)]
pub(super) struct Claims {
    /// `None` without a tie-break, or without a way to the gateway.
    open: Option<Open>,
    /// The MAC address of the latest claim.
    partner: Option<MacAddr>,
    /// Whether the latest request is still unanswered. The core needs no other answers.
    awaits_answer: bool,
    /// Whether claims are sent in fast rounds.
    is_claiming: bool,
    /// Whether the last attempt to open the sockets has failed.
    has_failed: bool,
}

struct Open {
    settings: ClaimSettings,
    path: GatewayPath,
    sockets: ClaimSockets,
}

impl Claims {
    /// Follows a change of the settings or of the path. Returns an error only for the first of several failures in a row.
    pub(super) fn configure(
        &mut self,
        settings: Option<&ClaimSettings>,
        path: Option<&GatewayPath>,
        relay: &Relay,
    ) -> Result<(), PacketError> {
        let wanted = settings.zip(path);
        if let (Some(open), Some((settings, path))) = (&mut self.open, wanted)
            && open.settings == *settings
            && open.path.shares_sockets_with(path)
        {
            open.path.clone_from(path);
            return Ok(());
        }

        if let Some(former) = self.open.take() {
            // Closing a packet socket waits for a grace period of the kernel.
            relay.post(move || drop(former));
        }
        self.awaits_answer = false;
        self.is_claiming = false;
        let had_failed = std::mem::take(&mut self.has_failed);
        let Some((settings, path)) = wanted else { return Ok(()) };
        let tags = settings.peer_tags.iter().map(|(_, tag)| *tag).collect();
        let opened = ClaimSockets::open(path, &Senders { tags, addresses: settings.addresses });
        self.has_failed = opened.is_err();
        match opened {
            Ok(sockets) => self.open = Some(Open { settings: settings.clone(), path: path.clone(), sockets }),
            Err(_) if had_failed => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(super) fn send(&mut self, mut claim: Claim, pace: Pace) {
        let Some(Open { settings, path, sockets }) = &self.open else { return };
        claim.vips.retain(|(vip, _)| !settings.unclaimed.contains(vip));
        // A request for another host can name the partner, whose answers to the copies would exceed the ARP limit of switches.
        let asks_witness = settings.witness == Some(path.request.gateway);
        if !claim.is_unicast {
            self.awaits_answer = asks_witness;
            self.is_claiming = pace == Pace::Fast;
            sockets.send(path, settings.own_tag, &claim, None);
        } else if asks_witness && self.partner.is_some() {
            sockets.send(path, settings.own_tag, &claim, self.partner);
        }
    }

    /// Returns the events for the core in the order of their arrival, and whether more frames may be waiting.
    pub(super) fn receive(&mut self) -> (Vec<Event>, bool) {
        let Some(Open { settings, path, sockets }) = &self.open else { return (Vec::new(), false) };
        let frames = sockets.receive();
        let has_more = frames.len() >= BATCH;
        let mut events = Vec::new();
        for received in frames.into_iter().flatten() {
            if let Received::Claim { sender, mac, claim } = received {
                let Some(node) = find_sender(settings, sender, &claim) else { continue };
                self.partner = Some(mac);
                events.push(Event::Claim(node, claim));
            } else if path.is_answer(&received) && std::mem::take(&mut self.awaits_answer) {
                events.push(Event::GatewayAnswered);
            }
        }
        (events, has_more)
    }

    /// Set while claims are sent in fast rounds.
    pub(super) fn claiming(&self) -> Option<Claiming> {
        let Open { settings, path, .. } = self.open.as_ref().filter(|_| self.is_claiming)?;
        Some(Claiming { interface: path.interface.clone(), is_exclusive: settings.renews_leases })
    }

    pub(super) fn fds(&self) -> impl Iterator<Item = &dyn AsFd> {
        self.open.iter().flat_map(|open| open.sockets.listeners()).map(|listener| listener as &dyn AsFd)
    }
}

/// The node that has sent a claim. A director with an unknown tag counts as the partner while it has a stake in the same addresses.
fn find_sender(settings: &ClaimSettings, sender: SenderTag, claim: &Claim) -> Option<NodeId> {
    if let Some((node, _)) = settings.peer_tags.iter().find(|(_, tag)| *tag == sender) {
        return Some(*node);
    }
    let [(partner, _)] = settings.peer_tags.as_slice() else { return None };
    let competes = settings.addresses == Some(claim.addresses) && !claim.vips.is_empty();
    (competes && sender != settings.own_tag).then_some(*partner)
}
