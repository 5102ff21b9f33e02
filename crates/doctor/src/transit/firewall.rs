//! The commands that make a firewall accept the packets of a service. The trace tells which program manages the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use config::text::shell_word;
use ipvs::Protocol;
use kernel::nat::foreign_rules::{ChainId, ForeignRules, has_word};
use kernel::nat::ip_keyword;
use kernel::nat::trace::Event;
use status::Code;

use super::table::Checkpoint;
use crate::managers::{firewalld_command, is_in_range};

/// The packets that a firewall must accept.
pub(super) struct Packets {
    /// `None` for the outer packets of a tunnel.
    pub(super) protocol: Option<Protocol>,
    /// Whether the packets come from the endpoints, instead of going to them.
    pub(super) are_answers: bool,
    pub(super) endpoints: BTreeSet<SocketAddr>,
}

impl Packets {
    /// Joins one shell command for each port. `command` gets the protocol and the port, and the addresses that use this port.
    fn commands(&self, command: impl Fn(Option<(&str, u16)>, Vec<String>) -> String) -> String {
        let mut ports: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for endpoint in &self.endpoints {
            let port = self.protocol.map(|protocol| (protocol.name(), endpoint.port()));
            ports.entry(port).or_default().push(endpoint.ip().to_string());
        }
        let commands: Vec<_> = ports.into_iter().map(|(port, addresses)| command(port, addresses)).collect();
        commands.join(" && ")
    }

    fn address(&self) -> IpAddr {
        self.endpoints.first().map_or_else(|| IpAddr::from([0; 4]), SocketAddr::ip)
    }

    fn side(&self) -> char {
        if self.are_answers { 's' } else { 'd' }
    }

    fn nft(&self, ChainId { family, table, name }: &ChainId) -> String {
        let ip = ip_keyword(self.address().into());
        let side = self.side();
        // Shell quotes would not protect names from nft's own parser.
        if ![table, name].iter().all(|word| shell_word(word) == word.as_str()) {
            return "nft --handle list ruleset".to_owned();
        }
        self.commands(|port, addresses| {
            let port = port.map_or_default(|(protocol, port)| format!(" {protocol} {side}port {port}"));
            format!(
                "nft 'insert rule {family} {table} {name} {ip} {side}addr {{ {} }}{port} accept'",
                addresses.join(", ")
            )
        })
    }

    /// `variant` is empty or `-legacy`.
    pub(super) fn iptables(&self, variant: &str, table: &str, chain: &str) -> String {
        let ip = ip_keyword(self.address().into());
        let side = self.side();
        let table = if table == "filter" { String::new() } else { format!(" -t {table}") };
        self.commands(|port, addresses| {
            let port = port.map_or_default(|(protocol, port)| format!(" -p {protocol} --{side}port {port}"));
            format!("{ip}tables{variant}{table} -I {chain} -{side} {}{port} -j ACCEPT", addresses.join(","))
        })
    }

    fn ufw(&self, hook: Option<Checkpoint>) -> String {
        let rule = match hook {
            Some(Checkpoint::Forward) => "route prepend allow",
            Some(Checkpoint::Output) => "prepend allow out",
            _ => "prepend allow",
        };
        let side = if self.are_answers { "from" } else { "to" };
        self.commands(|port, addresses| {
            let port = port.map_or_default(|(protocol, port)| format!(" port {port} proto {protocol}"));
            let commands: Vec<_> =
                addresses.iter().map(|address| format!("ufw {rule} {side} {address}{port}")).collect();
            commands.join(" && ")
        })
    }

    fn firewalld(&self, zone: &str) -> String {
        self.commands(|port, _| {
            let (protocol, port) = port.unwrap_or_default();
            firewalld_command(&format!("--zone={}", shell_word(zone)), port, protocol)
        })
    }
}

/// How an operator makes a firewall accept packets.
pub(super) struct Remedy {
    /// The code of the finding, if the fault has one of its own.
    pub(super) code: Option<Code>,
    pub(super) command: String,
}

impl Remedy {
    pub(super) const fn new(command: String) -> Self {
        Self { code: None, command }
    }
}

/// The rule or policy of another program that has stopped a packet.
pub(super) struct BlockingRule<'a> {
    /// The packet's events from the base chain to this rule.
    events: &'a [Event],
    base: &'a ChainId,
    last: &'a Event,
    rules: &'a ForeignRules,
}

impl<'a> BlockingRule<'a> {
    pub(super) fn new(events: &'a [Event], rules: &'a ForeignRules) -> Option<Self> {
        Some(Self { events, base: &events.first()?.chain, last: events.last()?, rules })
    }

    /// The text of the rule. Empty for a policy.
    fn rule(&self) -> &str {
        text(self.rules, self.last)
    }

    pub(super) fn describe(&self) -> String {
        match self.last.rule {
            Some(handle) => format!("{}, rule `{}` (handle {handle})", self.last.chain, self.rule()),
            None => format!("{}, policy drop", self.last.chain),
        }
    }

    fn visited(&self) -> impl Iterator<Item = &str> {
        self.events.iter().map(|event| event.chain.name.as_str())
    }

    /// Whether the packet was dropped because conntrack does not know its connection.
    pub(super) fn is_stateful(&self) -> bool {
        let is_default =
            !["daddr", "dport", "saddr", "sport", "flags"].iter().any(|word| has_word(self.rule(), word));
        // Docker accepts established connections only on its own interfaces.
        let accepts_established = |rule: &String| has_word(rule, "established") && !rule.contains("ifname");
        let mut visited = self.events.iter().filter_map(|event| self.rules.0.get(&event.chain));
        has_word(self.rule(), "ct")
            || (is_default && visited.any(|chain| chain.rules.values().any(accepts_established)))
    }

    /// Whether the firewall admits some clients to this port by their address, so that the probe's loss says nothing about them.
    pub(super) fn selects_clients(&self, port: u16) -> bool {
        let last_chain = &self.last.chain.name;
        let jumps_here_by_source = |rule: &str| rule.ends_with(last_chain) && by_source(rule);
        by_source(self.rule())
            || self.events.iter().any(|event| jumps_here_by_source(text(self.rules, event)))
            || last_chain.ends_with("user-limit")
            || self.table_admits_by_source(port)
    }

    /// Whether a rule in the same table accepts this port only from certain source addresses.
    fn table_admits_by_source(&self, port: u16) -> bool {
        let table: Vec<_> = self.rules.rules().filter(|(chain, _)| chain.is_in_table_of(self.base)).collect();
        // The last word of a jump is its target.
        let jump_targets: BTreeSet<_> = table
            .iter()
            .filter(|(_, rule)| by_source(rule))
            .filter_map(|(_, rule)| rule.rsplit(' ').next())
            .collect();
        // firewalld jumps to the chain of a zone, whose name is a prefix of the names of the zone's other chains.
        let is_reached_by_source =
            |chain: &ChainId| jump_targets.iter().any(|target| chain.name.starts_with(target));

        table.iter().any(|(chain, rule)| {
            let accepts_port = has_port(rule, port) && has_word(rule, "accept");
            accepts_port && (by_source(rule) || is_reached_by_source(chain))
        })
    }

    /// Whether any rule on the packet's way depends on its source. Such a rule can admit all clients, or only an administrator.
    pub(super) fn may_select_clients(&self) -> bool {
        let visited = self.events.iter().filter_map(|event| self.rules.0.get(&event.chain));
        visited.flat_map(|chain| chain.rules.values()).any(|rule| by_source(rule))
    }

    /// Whether the rule answers the handshake itself.
    pub(super) fn is_proxy(&self) -> bool {
        has_word(self.rule(), "synproxy")
    }

    /// The command that lets the packets pass, for the program that manages this rule.
    pub(super) fn remedy(&self, packets: &Packets, hook: Option<Checkpoint>) -> Remedy {
        let ChainId { family, table, name } = self.base;
        if table == "firewalld" {
            return self.firewalld_remedy(packets);
        }

        let is_iptables = ["ip", "ip6"].contains(&family.as_str())
            && ["filter", "nat", "mangle", "raw", "security"].contains(&table.as_str())
            && ["PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING"].contains(&name.as_str());
        if !is_iptables {
            Remedy::new(packets.nft(self.base))
        } else if self.visited().any(|chain| chain.starts_with("ufw") && chain.contains("-user-")) {
            Remedy::new(packets.ufw(hook))
        } else if self.visited().any(|chain| chain == "DOCKER-USER") {
            Remedy {
                code: Some(Code::DockerDropsForwarding),
                command: packets.iptables("", table, "DOCKER-USER"),
            }
        } else {
            Remedy::new(packets.iptables("", table, name))
        }
    }

    fn firewalld_remedy(&self, packets: &Packets) -> Remedy {
        let zone = self
            .visited()
            .filter_map(|chain| chain.strip_prefix("filter_IN_"))
            .find(|name| !name.starts_with("policy_"));
        // Opening the port helps only if the packet has reached the zone's `allow` chain, which follows its `deny` chain.
        if let Some(zone) = zone
            && self.visited().any(|chain| chain == format!("filter_IN_{zone}_allow"))
        {
            return Remedy { code: Some(Code::FirewalldBlocksPort), command: packets.firewalld(zone) };
        }
        // firewalld refuses or removes rules of others in its table.
        Remedy::new("firewall-cmd --list-all-zones; firewall-cmd --list-all-policies".to_owned())
    }
}

/// The text of the rule that has caused an event. Empty if it is no rule of another program.
pub(super) fn text<'a>(rules: &'a ForeignRules, event: &Event) -> &'a str {
    event.rule.and_then(|handle| rules.rule(&event.chain, handle)).unwrap_or_default()
}

/// Whether a rule names a destination port, alone or in a range.
pub(super) fn has_port(rule: &str, port: u16) -> bool {
    rule.split_once("dport")
        .is_some_and(|(_, ports)| ports.split([' ', ',', '{', '}']).any(|range| is_in_range(range, port)))
}

/// Whether a rule matches source addresses other than link-local ones.
fn by_source(rule: &str) -> bool {
    has_word(rule, "saddr") && !has_word(rule, "fib") && !rule.contains("saddr fe80:")
}
