//! Finds rules of other programs that add the flows of IPVS to a flowtable, which forwards them without IPVS's translation.

use config::VirtualService;
use config::text::shell_word;
use ipvs::Protocol;
use kernel::nat::foreign_rules::{ChainId, ForeignRules, has_word};
use status::{Code, Diagnosis};
use support::format::listed;

use super::DoctorRun;
use super::exposure::uses_nat;

/// A rule with one of these words may be meant for other traffic, and gets only a note.
const RESTRICTIONS: [&str; 9] =
    ["saddr", "daddr", "sport", "dport", "iif", "oif", "iifname", "oifname", "mark"];
const MAX_LISTED: usize = 8;

impl DoctorRun {
    pub(super) fn examine_flowtables(&self, diagnosis: &mut Diagnosis) {
        // A flowtable takes only tracked flows whose answers pass this machine.
        let services: Vec<_> = self.services().filter(|service| uses_nat(service)).collect();
        if services.is_empty() || self.host.sysctl("ipv4/vs/conntrack") != Some(1) {
            return;
        }
        // If `nft` fails, `examine_transit` reports that.
        let Ok(ForeignRules(chains)) = ForeignRules::read() else { return };

        for (id, chain) in &chains {
            // Only the original destination lets an operator exempt the VIPs.
            let may_exempt = chain.rules.values().any(|rule| has_word(rule, "original"));
            for (handle, rule) in chain.rules.iter().filter(|(_, rule)| rule.contains("flow add @")) {
                let affected = services.iter().filter(|service| shares_protocol(rule, service));
                let names: Vec<_> = affected.map(|service| &service.name).collect();
                if names.is_empty() {
                    continue;
                }
                let names = listed(&names, MAX_LISTED);
                let is_restricted = RESTRICTIONS.iter().any(|word| has_word(rule, word));
                let may_spare_clients = may_exempt || chain.hook.is_none() || is_restricted;
                if may_spare_clients {
                    diagnosis.notes.push(format!(
                        "`{rule}` ({id}) may match the clients of {names}; exclude them, because a \
                         flowtable bypasses IPVS"
                    ));
                } else {
                    let what = format!(
                        "`{rule}` ({id}) adds the clients of {names} to a flowtable, which bypasses IPVS"
                    );
                    diagnosis.findings.push(Code::FlowtableBypassesIpvs.finding(
                        "host",
                        what,
                        deletion(id, *handle),
                    ));
                }
            }
        }
    }
}

fn shares_protocol(rule: &str, service: &VirtualService) -> bool {
    let is_named = |protocol: &Protocol| has_word(rule, protocol.name());
    let protocols = &service.ports.protocols;
    protocols.is_empty() || protocols.iter().any(is_named) || !Protocol::ALL.iter().any(is_named)
}

fn deletion(ChainId { family, table, name }: &ChainId, handle: u64) -> String {
    // Shell quotes would not protect names from nft's own parser.
    if [table, name].iter().all(|word| shell_word(word) == word.as_str()) {
        format!("nft delete rule {family} {table} {name} handle {handle}")
    } else {
        "nft --handle list ruleset".to_owned()
    }
}
