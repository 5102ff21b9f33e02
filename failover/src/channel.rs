//! Authenticated datagrams between nodes, each accepted at most once from each link.
//!
//! `Channel::seal` signs a message to a peer. `Channel::open` checks the sender, MAC, token and sequence number of a datagram before its
//! message may reach the core. A `Channel` does no I/O; the daemon's `cluster` thread owns the sockets.
//!
//! # Sessions and tokens
//!
//! Each start of a node begins a *session*: its boot id and a random number, which are in the header of each datagram that the node sends.
//! A node issues a *token* to each session of a peer: a MAC of that session with a secret that the node generates at its own
//! start. It accepts a message only with the token that it issued to the sender's session. Hellos transfer the tokens:
//!
//! ```text
//!  A, session a                                        B, session b
//!  |  hello request                                    |
//!  |-------------------------------------------------->|     The request may be a recorded one, so nothing changes.
//!  |       hello response: echo a, token of B for a    |
//!  |<--------------------------------------------------|     A: session b was alive after a began.
//!  |  message with this token                          |
//!  |-------------------------------------------------->|     B: session a was alive after b began, and replaces the
//!  |                                                   |     earlier session of A for good.
//! ```
//!
//! The same happens from B to A. A node that gets a message without a valid token responds as if it were a hello request.
//! Thus nodes find each other again after a restart with one exchange, and store nothing on disk for it.
//!
//! A token also depends on how many sessions of the peer were accepted before. When B accepts a session of A, the tokens of all
//! other sessions of A become invalid. `channel/boots.rs` explains when B accepts a session of another boot.
//!
//! # Replay window
//!
//! The messages of a session have sequence numbers. For each link, a receiver keeps the highest number and a bitmap of the 63 numbers
//! below. It accepts each number in this window once, and rejects older numbers. The windows are cleared when another session of the sender
//! is accepted. A message that was sent on two links is accepted from both; the core recognises the duplicate by its sequence number.
//!
//! # Attacks
//!
//! The attacker can record, drop, delay, repeat and send datagrams on all links, but does not have a key.
//!
//! | the attacker                                            | defence                                                       |
//! |---------------------------------------------------------|---------------------------------------------------------------|
//! | forges or changes a datagram                            | its MAC is wrong                                              |
//! | sends it back, to a third node or to another cluster    | each direction between two nodes has its own key              |
//! | repeats a message of the present sessions               | its number is in the replay window                            |
//! | repeats a message from before a restart of the receiver | the receiver has another secret: invalid token                |
//! | repeats a message from before a restart of the sender   | the sender's next session was accepted: invalid token         |
//! | repeats a hello request                                 | responses are limited in rate, and not longer than requests   |
//! | repeats a hello response to an earlier session          | it does not echo the present session                          |
//! | repeats a hello response to the present session         | it replaces no later one, nor that of a session that is alive |
//! | delays a message                                        | the core expects this: see `core/lease.rs`                    |
//!
//! Nothing prevents the attacker from dropping datagrams. This has the effect of a link that is down.

mod boots;
mod rejection;
mod session;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use crate::boot_time::BootTime;
use crate::guard::Guard;
use crate::keys::{KeyRing, Mac, Method};
use crate::message::{Message, Origin};
use crate::types::{ClusterId, LinkId, MemberId, NodeId, NodeSet};
use crate::wire::{self, Body, Header, Hello, Unverified};
use boots::Boots;
use rejection::Counters;
use session::{Keys, PeerSessions};

pub use rejection::Rejection;

/// Signs datagrams to all peers and verifies datagrams from them.
#[derive(Debug)]
pub struct Channel {
    me: NodeId,
    cluster: ClusterId,
    links: u8,
    session: u64,
    /// The secret HMAC key from which this node derives the anti-replay token for each session of a peer.
    secret: Mac,
    /// The number of handshake datagrams (hellos) that this node has sent.
    hellos: u64,
    /// The HMAC keys for each peer.
    keys: BTreeMap<NodeId, Keys>,
    peers: BTreeMap<NodeId, PeerSessions>,
    boots: Boots,
    rejections: Counters,
    /// The safeguard of the protocol that a test has disabled, to show that it is needed. `None` in production.
    disabled: Option<Guard>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    Message(Origin, Message),
    /// A handshake datagram (hello), or a message without a valid session token, which also counts as [`Rejection::Stale`]. It may be a
    /// recorded datagram, so it does not show that its sender is alive.
    Hello {
        from: NodeId,
        link: LinkId,
        /// The response of the session handshake, which the caller must send to the peer `from` on the heartbeat link `link`.
        reply: Option<Vec<u8>>,
    },
}

impl Channel {
    /// Creates this node's authenticated channel to its peers. `session` and `secret` have to be random, and generated anew at each start.
    /// `session` comes from [`BootId::session`](crate::BootId::session), and `members` includes this node.
    #[must_use]
    pub fn new(
        me: NodeId,
        cluster: &str,
        members: &[MemberId],
        links: u8,
        session: NonZeroU64,
        secret: [u8; 32],
        keys: &KeyRing,
    ) -> Self {
        let mut channel = Self {
            me,
            cluster: ClusterId::of(cluster),
            links,
            session: session.get(),
            secret: Mac::new(Method::Sha256, &secret),
            hellos: 0,
            keys: BTreeMap::new(),
            peers: BTreeMap::new(),
            boots: Boots::default(),
            rejections: Counters::default(),
            disabled: None,
        };
        channel.set_members(members, keys);
        channel
    }

    /// Replaces the members, which include this node, and the keys. The sessions with the remaining members stay valid.
    pub fn set_members(&mut self, members: &[MemberId], ring: &KeyRing) {
        self.peers.retain(|_, peer| members.contains(&peer.member));
        for &member in members {
            // Each epoch takes at least one hello, so a member that is listed again gets none of its former tokens.
            self.peers.entry(member.slot()).or_insert_with(|| {
                self.boots.add(member.slot());
                PeerSessions::new(member, self.links, self.hellos)
            });
        }
        self.boots.retain(|node| self.peers.contains_key(node));
        self.set_keys(ring);
    }

    /// Changes the number of links. The sessions stay valid.
    pub fn set_links(&mut self, links: u8) {
        self.links = links;
        for peer in self.peers.values_mut() {
            peer.extend_links(links);
        }
    }

    /// Replaces the keys that authenticate cluster datagrams. The sessions with peers and their tokens stay valid.
    pub fn set_keys(&mut self, ring: &KeyRing) {
        let me = self.peers.get(&self.me).map(|me| me.member);
        let derive = |peer: &PeerSessions| {
            Some((peer.member.slot(), Keys::derive(ring, self.cluster, me?, peer.member)))
        };
        self.keys = self.peers.values().filter_map(derive).collect();
    }

    /// Removes a safeguard of the failover protocol, so that the simulation can show that it is needed.
    #[cfg(any(test, feature = "disable-guards"))]
    pub const fn without(&mut self, guard: Guard) {
        self.disabled = Some(guard);
    }

    fn guards(&self, guard: Guard) -> bool {
        self.disabled != Some(guard)
    }

    /// Prepares a message of the core for [`seal`](Self::seal): adds this node's sightings to a heartbeat, and withholds leases until the
    /// nodes agree which machine is the node `to`.
    pub fn complete(&mut self, now: BootTime, to: NodeId, message: &mut Message) {
        if let Message::Heartbeat(heartbeat) = message {
            self.boots.complete(now, self.me, to, heartbeat);
        }
    }

    /// The members that any node has heard. The nodes tell each other, and forget it only if all of them are stopped at the same time.
    #[must_use]
    pub fn ever_heard(&self) -> NodeSet {
        self.boots.heard()
    }

    /// The members that run on two machines, which can include this node.
    #[must_use]
    pub fn duplicates(&self, now: BootTime) -> NodeSet {
        self.boots.duplicates(now)
    }

    /// Returns the datagram that transfers a message on a link, or a hello request if there is no token for the peer yet.
    /// `sequence` has to increase with each message, and to be the same for each link on which a message is sent.
    /// The result is empty if `to` is no member.
    pub fn seal(&mut self, to: NodeId, link: LinkId, sequence: u64, message: &Message) -> Vec<u8> {
        match self.peers.get(&to).and_then(PeerSessions::token) {
            Some(token) => self.encode(to, link, token, sequence, &Body::Message(message)),
            None => self.hello(to, link, Hello::Request),
        }
    }

    pub fn open(&mut self, now: BootTime, datagram: &[u8]) -> Result<Received, Rejection> {
        self.read(now, datagram).inspect_err(|&rejection| self.rejections.count(rejection))
    }

    /// Number of rejected datagrams by reason.
    pub fn rejections(&self) -> impl Iterator<Item = (Rejection, u64)> {
        self.rejections.iter()
    }

    fn read(&mut self, now: BootTime, datagram: &[u8]) -> Result<Received, Rejection> {
        let unverified = Unverified::parse(datagram)?;
        let verified = unverified.verify(self.key_for(unverified.header())?)?;
        let Header { sender: from, link, session, token, sequence, .. } = *verified.header();
        let body = verified.body()?;

        let checks_token = self.guards(Guard::SessionToken);
        let checks_replay = self.guards(Guard::ReplayWindow);
        let peer = self.peers.get_mut(&from).ok_or(Rejection::UnknownNode)?;
        let issued_token = peer.issue_token(session, from, &self.secret);
        let origin = Origin { from, link, session, sequence };
        let is_other_boot = self.boots.is_other(from, session);

        let responds = match body {
            Body::Message(_) if token == issued_token && !self.boots.admits(now, origin) => {
                return self.refuse(now, origin);
            }
            // Only a heartbeat makes the core forget the acknowledgements that it owes to the former boot.
            Body::Message(Message::Document(_)) if token == issued_token && is_other_boot => {
                return Err(Rejection::OtherBoot);
            }
            Body::Message(mut message) if token == issued_token || !checks_token => {
                peer.accept_session(session, token, now);
                let is_new = peer.accept_message(link, sequence, now);
                if !is_new && checks_replay {
                    return Err(Rejection::Replayed);
                }
                if let Message::Heartbeat(heartbeat) = &mut message {
                    self.boots.accept(now, origin, heartbeat);
                }
                return Ok(Received::Message(origin, message));
            }
            Body::Message(_) => {
                self.rejections.count(Rejection::Stale);
                peer.claim_response(link, session, now)
            }
            Body::Hello(Hello::Request) => peer.claim_response(link, session, now),
            Body::Hello(Hello::Response { echo, token }) if echo == self.session => {
                peer.accept_token(session, token, sequence, is_other_boot, now);
                false
            }
            Body::Hello(Hello::Duplicate { echo }) if echo == self.session => {
                self.boots.notify(now, origin, self.me);
                false
            }
            Body::Hello(Hello::Response { .. } | Hello::Duplicate { .. }) => return Err(Rejection::Stale),
        };

        let response = Hello::Response { echo: session, token: issued_token };
        Ok(Received::Hello { from, link, reply: responds.then(|| self.hello(from, link, response)) })
    }

    /// Rejects a message of a boot that is not admitted, and tells its sender if it is a duplicate.
    fn refuse(&mut self, now: BootTime, origin: Origin) -> Result<Received, Rejection> {
        let Origin { from, link, session, sequence } = origin;
        let peer = self.peers.get_mut(&from).ok_or(Rejection::UnknownNode)?;
        if peer.is_accepted(session) {
            let is_new = peer.accept_message(link, sequence, now);
            if !is_new {
                return Err(Rejection::Replayed);
            }
        }
        let is_duplicate = self.boots.refuse(now, origin);
        if !is_duplicate || !peer.claim_response(link, session, now) {
            return Err(Rejection::OtherBoot);
        }

        self.rejections.count(Rejection::OtherBoot);
        Ok(Received::Hello {
            from,
            link,
            reply: Some(self.hello(from, link, Hello::Duplicate { echo: session })),
        })
    }

    /// Returns the key with which a datagram to this node has to be signed.
    fn key_for(&self, header: &Header) -> Result<&Mac, Rejection> {
        if header.cluster != self.cluster {
            return Err(Rejection::Cluster);
        }
        if header.receiver != self.me || header.sender == self.me {
            return Err(Rejection::NotForMe);
        }
        if header.link.0 >= self.links {
            return Err(Rejection::UnknownLink);
        }
        let keys = self.keys.get(&header.sender).ok_or(Rejection::UnknownNode)?;
        keys.accepted(header.key).ok_or(Rejection::UnknownKey)
    }

    fn hello(&mut self, to: NodeId, link: LinkId, hello: Hello) -> Vec<u8> {
        self.hellos += 1;
        self.encode(to, link, 0, self.hellos, &Body::Hello(hello))
    }

    fn encode(&self, to: NodeId, link: LinkId, token: u64, sequence: u64, body: &Body<&Message>) -> Vec<u8> {
        let Some((key, mac)) = self.keys.get(&to).map(Keys::signer) else { return Vec::new() };
        let header = Header {
            key,
            sender: self.me,
            receiver: to,
            link,
            cluster: self.cluster,
            session: self.session,
            token,
            sequence,
        };
        wire::encode(&header, body, mac)
    }
}
