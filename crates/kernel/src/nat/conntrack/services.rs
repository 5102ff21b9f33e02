//! Decides which conntrack entries keep the clients of services from their answers.
//!
//! IPVS writes its realserver into an entry only with the first packet, and only that packet passes the NAT rules. Repeated SYNs and steady
//! UDP keep an outdated entry alive. An entry with a realserver's answer stays while its service and its source address exist. That includes
//! a standby's copies, which count as answered.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::IpProtocol;

use super::{Flow, StaleFlows};
use crate::nat::Source;
use crate::nat::rules::tracked::Nat;

/// A conntrack entry that no DNAT rule has changed.
pub(super) struct Entry {
    pub(super) flow: Flow,
    pub(super) is_answered: bool,
}

impl StaleFlows {
    /// Whether an entry prevents the answers to a client of a present or former service.
    pub(super) fn blocks_client(&self, entry: &Entry, own_addresses: &BTreeSet<IpAddr>) -> bool {
        let flow = &entry.flow;
        if flow.reply.source == flow.original.destination {
            return self.lacks_realserver(entry);
        }
        let source_by_mark = self.services.behind_marks.get(&flow.reply.source.ip());
        let expected_source = match self.services.find(flow.protocol, flow.original.destination) {
            Some(service) => service.rules.as_ref().map(|rules| rules.source_for(flow.reply.source.ip())),
            None if source_by_mark.is_none() && self.was_translated(flow) => return true,
            None => source_by_mark,
        };

        let client = flow.original.source.ip();
        let source = flow.reply.destination.ip();
        let is_from = |sources: &BTreeSet<IpAddr>| source != client && sources.contains(&source);
        let is_from_rule = is_from(&self.former_sources) || is_from(&self.demoted_vips);
        let is_source_gone = !own_addresses.contains(&source) && !self.services.vips.contains(&source);
        if is_source_gone && (is_from_rule || is_from(&self.former_primary_vips)) {
            return true;
        }

        // The answers of a local realserver, and those to a local client with a local source, arrive whatever the rules are.
        let is_local = own_addresses.contains(&flow.reply.source.ip())
            || (own_addresses.contains(&client) && own_addresses.contains(&source));
        if entry.is_answered || is_local {
            return false;
        }
        match expected_source {
            Some(Source::Translated(addresses)) if addresses.is_empty() => is_from_rule || source == client,
            Some(Source::Translated(addresses)) => !addresses.contains(&source),
            Some(_) => source != client && self.was_translated(flow),
            None => false,
        }
    }

    /// Whether an entry without a realserver should have one. UDP to a former server on this machine now goes to the realservers, while its
    /// open connections continue.
    fn lacks_realserver(&self, entry: &Entry) -> bool {
        let is_udp = entry.flow.protocol == IpProtocol::Udp.number();
        let service = self.services.find(entry.flow.protocol, entry.flow.original.destination);
        match service.map(|service| service.nat) {
            Some(Nat::Always) => is_udp || !entry.is_answered,
            Some(Nat::Sometimes) => is_udp,
            Some(Nat::Never) => false,
            None => {
                let is_for_vip = self.services.vips.contains(&entry.flow.original.destination.ip());
                is_udp && is_for_vip && !entry.is_answered && !self.services.behind_marks.is_empty()
            }
        }
    }

    fn was_translated(&self, flow: &Flow) -> bool {
        let former = self.former_services.find(flow.protocol, flow.original.destination);
        let rules = former.and_then(|service| service.rules.as_ref());
        rules.is_some_and(|rules| matches!(rules.source, Source::Translated(_)))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use config::Config;

    use super::*;
    use crate::nat::RuleSet;
    use crate::nat::conntrack::Tuple;
    use crate::nat::rules::tracked::Services;

    const VIP: u8 = 1;
    const SECOND_VIP: u8 = 2;
    const REMOVED_VIP: u8 = 3;
    const SERVER: u8 = 9;
    const CLIENT: u8 = 100;
    const TCP: u8 = 6;
    const UDP: u8 = 17;
    const SNAT: &str = "port = 53\nforward = 'nat'\nsource_nat = true\nsource_addresses = '10.0.0.1'";
    const NAT: &str = "port = 53\nforward = 'nat'";

    fn services(keys: &str) -> Arc<Services> {
        let file = format!(
            "host.conntrack = true
            vip = [{{ name = 'v', interface = 'eth0', addresses = ['10.0.0.1/24', '10.0.0.2/24'] }}]
            [[service]]
            name = 's'
            vip = 'v'
            protocol = ['tcp', 'udp']
            monitor = 'none'
            realservers = ['10.0.0.9']
            {keys}"
        );
        RuleSet::new(&Config::parse("lvsd.toml".as_ref(), file.as_bytes()).unwrap()).tracked
    }

    fn at(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 53))
    }

    /// Whether a client's flow is stale without an answer, and with an answer.
    fn verdicts(stale: &StaleFlows, protocol: u8, server: u8, source: u8) -> [bool; 2] {
        let flow = Flow {
            protocol,
            original: Tuple { source: at(CLIENT), destination: at(VIP) },
            reply: Tuple { source: at(server), destination: at(source) },
        };
        [false, true].map(|is_answered| stale.blocks_client(&Entry { flow, is_answered }, &BTreeSet::new()))
    }

    #[test]
    fn only_entries_that_prevent_answers_are_stale() {
        // The last column has the results without and with an answer.
        let cases = [
            ("UDP from before the service", SNAT, UDP, VIP, CLIENT, [true, true]),
            ("TCP from before the service", SNAT, TCP, VIP, CLIENT, [true, false]),
            ("from before plain NAT", NAT, UDP, VIP, CLIENT, [true, true]),
            ("direct routing", "port = 53\nforward = 'dr'", TCP, VIP, CLIENT, [false, false]),
            ("from before the rule", SNAT, TCP, SERVER, CLIENT, [true, false]),
            ("the present source", SNAT, TCP, SERVER, VIP, [false, false]),
            ("a former source", SNAT, UDP, SERVER, SECOND_VIP, [true, false]),
            ("a source that is gone", SNAT, UDP, SERVER, REMOVED_VIP, [true, true]),
            ("the rule is gone", NAT, TCP, SERVER, VIP, [true, false]),
            ("the service is gone", "port = 54\nforward = 'nat'", UDP, SERVER, VIP, [true, true]),
        ];
        for (name, keys, protocol, server, source, expected) in cases {
            let stale = StaleFlows {
                services: services(keys),
                former_services: services(SNAT),
                former_sources: [VIP, SECOND_VIP, REMOVED_VIP].map(|host| at(host).ip()).into(),
                ..StaleFlows::default()
            };
            assert_eq!(verdicts(&stale, protocol, server, source), expected, "{name}");
        }
    }

    #[test]
    fn a_former_primary_vip_stays_the_source_of_answered_flows_until_the_vip_is_removed() {
        let stale = StaleFlows {
            services: services(&format!("{NAT}\nsource_nat = true")),
            former_primary_vips: [VIP, SECOND_VIP, REMOVED_VIP].map(|host| at(host).ip()).into(),
            demoted_vips: [at(SECOND_VIP).ip()].into(),
            ..StaleFlows::default()
        };
        for (source, expected) in
            [(VIP, [false, false]), (SECOND_VIP, [true, false]), (REMOVED_VIP, [true, true])]
        {
            assert_eq!(verdicts(&stale, UDP, SERVER, source), expected, "{source}");
        }
    }
}
