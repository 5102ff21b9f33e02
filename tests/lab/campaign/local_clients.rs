//! Rules 2 and 7 for a program that listens at the VIP itself (docs/rules/failover.md, "Connections of local programs").
//!
//! Each address of a VIP has a client that waits for the program on the owner. A client that sends would get a reset without lvsd's help.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use harness::network::Node;
use harness::realserver::endpoint;
use harness::three_directors::NAMES;

use super::action::Outage;
use super::config::{DEADTIME, LOCAL_PORT};
use super::model::Model;
use super::oracle::{History, Rule, Violation};

/// Within this time, TCP repeats a packet twice.
const TIMEOUT: Duration = Duration::from_millis(3500);

pub(super) struct LocalClients {
    node: Node,
    connections: Vec<Connection>,
}

struct Connection {
    vip: usize,
    address: String,
    /// The director on which the program has accepted the connection.
    director: usize,
    stream: TcpStream,
    /// Whether another director can have had the VIP since then.
    may_have_ended: bool,
}

impl LocalClients {
    pub(super) fn new(node: &Node) -> Self {
        Self { node: node.clone(), connections: Vec::new() }
    }

    /// No client waits for a former owner that runs and hears the others.
    pub(super) fn judge(&mut self, history: &History) -> Vec<Violation> {
        self.connections.retain(|it| !it.has_lost_program(history));
        self.connections.retain(|it| !(it.has_other_owner(history) && it.is_reset()));
        let model = &history.now().model;
        let waiting = self.connections.iter().filter(|it| it.has_other_owner(history));
        // The former owner waits for one `deadtime`, and the new one then tickles the client.
        let grace = history.grace() + 2 * DEADTIME;
        let violation = |it: &Connection| {
            let what = format!("a client at {} waits for the program of {}", it.address, NAMES[it.director]);
            Rule::Availability.violated_after(grace, what)
        };
        waiting.filter(|it| model.outage(it.director).is_none()).map(violation).collect()
    }

    /// A connection lasts until another director has had its VIP. Replaces the connections that have ended.
    pub(super) fn finish_step(&mut self, history: &History) -> Vec<Violation> {
        let mut violations = Vec::new();
        self.connections.retain_mut(|connection| {
            let seen = history.forwarders_seen(connection.vip);
            connection.may_have_ended |= seen.iter().any(|it| *it != connection.director);
            // A VIP can visit a director so briefly that the watcher misses it, if that director stops next.
            connection.may_have_ended |= history.is_blackout();
            if owner(history, connection.vip) != Some(connection.director) {
                return true;
            }
            let Err(error) = connection.ask() else { return true };
            if !connection.may_have_ended {
                let what = format!("a client of the program at {} has failed: {error}", connection.address);
                violations.push(Rule::Connections.violated(what));
            }
            false
        });
        violations.extend(self.open_missing(history));
        violations
    }

    fn open_missing(&mut self, history: &History) -> Vec<Violation> {
        let model = &history.now().model;
        let mut violations = Vec::new();
        for vip in (0..model.scenario.vips.len()).filter(|vip| has_clients(model, *vip)) {
            let Some(director) = owner(history, vip) else { continue };
            for address in model.scenario.vip_addresses(vip) {
                if self.connections.iter().any(|it| it.address == address && it.director == director) {
                    continue;
                }
                match Connection::open(&self.node, vip, &address, director) {
                    Ok(connection) => self.connections.push(connection),
                    Err(error) => {
                        let what = format!("the program at {address} does not answer: {error}");
                        violations.push(Rule::Availability.violated(what));
                    }
                }
            }
        }
        violations
    }
}

impl Connection {
    fn open(client: &Node, vip: usize, address: &str, director: usize) -> io::Result<Self> {
        let program: SocketAddr = endpoint(address, LOCAL_PORT).parse().unwrap();
        let stream = client.enter(|| TcpStream::connect_timeout(&program, TIMEOUT))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut connection =
            Self { vip, address: address.to_owned(), director, stream, may_have_ended: false };
        connection.ask()?;
        Ok(connection)
    }

    fn ask(&mut self) -> io::Result<()> {
        self.stream.write_all(b"?")?;
        let mut buffer = [0; 256];
        let length = self.stream.read(&mut buffer)?;
        let answer = String::from_utf8_lossy(&buffer[..length]);
        if answer.ends_with(NAMES[self.director]) {
            Ok(())
        } else {
            Err(io::Error::other(format!("{answer:?}")))
        }
    }

    fn is_reset(&self) -> bool {
        self.stream.peer_addr().is_err()
    }

    fn has_other_owner(&self, history: &History) -> bool {
        owner(history, self.vip).is_some_and(|owner| owner != self.director)
    }

    /// After a power loss, nobody knows the client.
    fn has_lost_program(&self, history: &History) -> bool {
        history.models().any(|model| model.outage(self.director) == Some(Outage::PoweredOff))
    }
}

/// The only director with the VIP, if it has no outage.
fn owner(history: &History, vip: usize) -> Option<usize> {
    let now = history.now();
    let forwarders = &now.forwarders[vip].last;
    let owner = *forwarders.first()?;
    (forwarders.len() == 1 && now.model.outage(owner).is_none()).then_some(owner)
}

/// A routed VIP has no owner, and a director that is a realserver keeps the address on `lo`.
fn has_clients(model: &Model, vip: usize) -> bool {
    let scenario = &model.scenario;
    let mut on_directors = scenario.realservers.iter().filter(|it| it.host < scenario.directors);
    !scenario.vips[vip].is_routed && !on_directors.any(|it| scenario.services[it.service].vip == vip)
}
