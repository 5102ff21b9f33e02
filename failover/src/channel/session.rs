//! What a channel knows about a peer: keys, sessions and received numbers. The documentation of [`channel`](super) explains
//! how they work together.

use std::time::Duration;

use crate::boot_time::BootTime;
use crate::keys::{KeyRing, Mac};
use crate::types::{ClusterId, LinkId, MemberId, NodeId};

/// The minimum time between handshake (hello) responses to one session on one link, so that replayed datagrams cannot cause a flood of
/// responses.
const RESPONSE_INTERVAL: Duration = Duration::from_millis(50);
/// How many sessions of a peer can get a hello response per link and `RESPONSE_INTERVAL`. An attacker who replays datagrams of fewer
/// sessions cannot suppress the response to the current session.
const RESPONSE_SLOTS: usize = 4;
/// How long a session counts as alive after its last message. Meanwhile, a hello response from another session may be a replay, and does
/// not replace the token in use.
const ALIVE: Duration = Duration::from_secs(1);

/// The HMAC keys for datagrams to and from a peer.
#[derive(Debug)]
pub(super) struct Keys {
    signer: (u8, Mac),
    accepted: Vec<(u8, Mac)>,
}

impl Keys {
    pub(super) fn derive(ring: &KeyRing, cluster: ClusterId, me: MemberId, peer: MemberId) -> Self {
        let accepted =
            ring.keys().iter().map(|key| (key.number(), key.derive_for_members(cluster, peer, me)));
        let signer = ring.signer();
        Self {
            signer: (signer.number(), signer.derive_for_members(cluster, me, peer)),
            accepted: accepted.collect(),
        }
    }

    pub(super) const fn signer(&self) -> (u8, &Mac) {
        let (number, mac) = &self.signer;
        (*number, mac)
    }

    pub(super) fn accepted(&self, number: u8) -> Option<&Mac> {
        self.accepted.iter().find(|(accepted, _)| *accepted == number).map(|(_, mac)| mac)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PeerSessions {
    pub(super) member: MemberId,
    /// The anti-replay token that this node puts into its messages to the peer, with the peer's session that issued it.
    outgoing: Option<Outgoing>,
    /// A spare anti-replay token from another session of the peer, which arrived while the current session was alive. The token is used
    /// once a message of the issuing session is accepted.
    offered: Option<Outgoing>,
    /// The peer's session (one run of its daemon) whose messages this node accepts.
    incoming: Option<Incoming>,
    /// How often the peer's accepted session has changed. Tokens are derived from this count, which invalidates the tokens of earlier
    /// sessions.
    epoch: u64,
    links: Vec<Link>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Outgoing {
    session: u64,
    token: u64,
    /// The sequence number of the handshake response in which the peer sent its anti-replay token.
    sequence: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Incoming {
    session: u64,
    token: u64,
    last_message: BootTime,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Link {
    window: ReplayWindow,
    responses: [Response; RESPONSE_SLOTS],
}

/// When a session of a peer last got a handshake response, for rate limiting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Response {
    session: u64,
    at: Option<BootTime>,
}

impl PeerSessions {
    pub(super) fn new(member: MemberId, links: u8, epoch: u64) -> Self {
        let links = vec![Link::default(); links.into()];
        Self { member, outgoing: None, offered: None, incoming: None, epoch, links }
    }

    /// A removed link keeps its anti-replay window, since the link can return within the same session.
    pub(super) fn extend_links(&mut self, links: u8) {
        let count = self.links.len().max(links.into());
        self.links.resize_with(count, Link::default);
    }

    /// The anti-replay token that this node's messages to the peer must carry. `None` until a handshake has supplied one.
    pub(super) fn token(&self) -> Option<u64> {
        self.outgoing.as_ref().map(|outgoing| outgoing.token)
    }

    /// Returns the anti-replay token that a session of the peer has to use. It is never 0.
    pub(super) fn issue_token(&self, session: u64, node: NodeId, secret: &Mac) -> u64 {
        match &self.incoming {
            Some(incoming) if incoming.session == session => incoming.token,
            _ => {
                let context = [&[node.byte()][..], &session.to_be_bytes(), &self.epoch.to_be_bytes()];
                let code = secret.sign(&context.concat());
                code.first_chunk().map_or(1, |start| u64::from_be_bytes(*start).max(1))
            }
        }
    }

    pub(super) fn is_accepted(&self, session: u64) -> bool {
        self.incoming.as_ref().is_some_and(|incoming| incoming.session == session)
    }

    /// Accepts a session that has sent a message with its valid token. The tokens of the peer's other sessions become invalid, and so does
    /// the token that an earlier session issued to this node.
    pub(super) fn accept_session(&mut self, session: u64, token: u64, now: BootTime) {
        if self.is_accepted(session) {
            return;
        }
        self.incoming = Some(Incoming { session, token, last_message: now });
        self.epoch += 1;
        let outgoing = self.outgoing.take().filter(|outgoing| outgoing.session == session);
        let offered = self.offered.take_if(|offered| offered.session == session);
        self.outgoing = outgoing.or(offered);
        for link in &mut self.links {
            link.window = ReplayWindow::default();
        }
    }

    /// Enters a peer's message in the anti-replay window of its link. Returns whether the link delivers the message for the first time.
    pub(super) fn accept_message(&mut self, link: LinkId, sequence: u64, now: BootTime) -> bool {
        let is_new = self.link(link).is_some_and(|link| link.window.insert(sequence));
        if is_new && let Some(incoming) = &mut self.incoming {
            incoming.last_message = now;
        }
        is_new
    }

    /// Stores the token from a hello response. The response may be a replay, so its token replaces neither a newer token of the same
    /// session nor the token of another session that is alive. Another boot must not get the acknowledgements for the accepted one.
    pub(super) fn accept_token(
        &mut self,
        session: u64,
        token: u64,
        sequence: u64,
        is_other_boot: bool,
        now: BootTime,
    ) {
        let is_later = |outgoing: &Outgoing| outgoing.session == session && outgoing.sequence >= sequence;
        let is_alive =
            |incoming: &Incoming| incoming.session != session && now.since(incoming.last_message) < ALIVE;
        let is_other_alive = self.incoming.as_ref().is_some_and(is_alive);
        let slot = if is_other_alive || is_other_boot { &mut self.offered } else { &mut self.outgoing };
        if !slot.as_ref().is_some_and(is_later) {
            *slot = Some(Outgoing { session, token, sequence });
        }
    }

    /// Rate-limits hello responses: returns whether `session` may get a response on `link` now, and if so records the time.
    pub(super) fn claim_response(&mut self, link: LinkId, session: u64, now: BootTime) -> bool {
        let slots = self.link(link).into_iter().flat_map(|link| &mut link.responses);
        let its_own_or_oldest = slots.min_by_key(|slot| (slot.session != session, slot.at));
        let Some(slot) = its_own_or_oldest else { return false };
        if slot.at.is_some_and(|at| now.since(at) < RESPONSE_INTERVAL) {
            return false;
        }
        *slot = Response { session, at: Some(now) };
        true
    }

    fn link(&mut self, link: LinkId) -> Option<&mut Link> {
        self.links.get_mut(usize::from(link.0))
    }
}

/// A sliding anti-replay window over the highest sequence number received and the 63 below. Older numbers count as received.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReplayWindow {
    highest: u64,
    /// A bitmap in which bit n is set if sequence number `highest - n` was received.
    received: u64,
}

impl ReplayWindow {
    /// Marks a sequence number as received. Returns `false` for a duplicate, or for a number older than the window.
    pub(super) fn insert(&mut self, number: u64) -> bool {
        if number > self.highest {
            self.received = shift(self.received, number - self.highest);
            self.highest = number;
        }
        let bit = shift(1, self.highest - number);
        let is_new = bit != 0 && self.received & bit == 0;
        self.received |= bit;
        is_new
    }
}

/// A left shift that yields 0 instead of overflowing for 64 bits or more.
fn shift(bits: u64, by: u64) -> u64 {
    u32::try_from(by).ok().and_then(|by| bits.checked_shl(by)).unwrap_or(0)
}
