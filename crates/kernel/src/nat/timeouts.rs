//! Shortens the time for which a closed TCP connection keeps its port, only for the services with source NAT.
//!
//! The timeouts depend on the host and not on the configuration. So `nft` adds them to the rules that it writes, and hides them in those
//! that it reads. When the table is replaced, the connections that are open return to the host's timeouts.

use sha2::{Digest as _, Sha256};

use crate::host::read_sysctl;

/// In seconds. A Linux server that closes first keeps the connection for 60 s, and its coarse timer adds up to 2 s at 250 Hz. Until
/// then, it often rejects the SYN of another client from the same port.
pub const TIME_WAIT: u32 = 63;

/// The other timeouts, by their names in nft and in the sysctls. For an omitted one, nft would set its own default instead of the host's.
const OTHERS: [(&str, &str); 9] = [
    ("syn_sent", "syn_sent"),
    ("syn_recv", "syn_recv"),
    ("established", "established"),
    ("fin_wait", "fin_wait"),
    ("close_wait", "close_wait"),
    ("last_ack", "last_ack"),
    ("close", "close"),
    ("retrans", "max_retrans"),
    ("unack", "unacknowledged"),
];

/// A `ct timeout` object of nftables.
#[derive(Clone, Debug)]
pub(super) struct Timeouts {
    /// Contains a digest of the values, which the versions of nft list differently.
    pub(super) name: String,
    policy: String,
}

impl Timeouts {
    /// `None` if the host's own timeout is short enough, or if conntrack is not loaded.
    pub(super) fn for_host() -> Option<Self> {
        Self::new(|name| read_sysctl(&format!("netfilter/nf_conntrack_tcp_timeout_{name}")))
    }

    pub(super) fn new(of_host: impl Fn(&str) -> Option<u32>) -> Option<Self> {
        if of_host("time_wait")? <= TIME_WAIT {
            return None;
        }
        let mut values = vec![format!("time_wait: {TIME_WAIT}")];
        for (state, sysctl) in OTHERS {
            values.push(format!("{state}: {}", of_host(sysctl)?));
        }
        let policy = values.join(", ");
        let digest = u32::from_be_bytes(*Sha256::digest(&policy).first_chunk()?);
        Some(Self { name: format!("source_nat_{digest:08x}"), policy })
    }

    pub(super) fn definition(&self) -> String {
        let Self { name, policy } = self;
        format!("\tct timeout {name} {{\n\t\tprotocol tcp; l3proto inet; policy = {{ {policy} }};\n\t}}\n")
    }

    /// The statement that gives a connection these timeouts.
    pub(super) fn statement(&self) -> String {
        format!("ct timeout set \"{}\"", self.name)
    }
}

/// The name of the object whose definition begins in this line of a listing.
pub(super) fn defined_in(line: &str) -> Option<&str> {
    line.trim().strip_prefix("ct timeout ")?.strip_suffix(" {")
}

/// Splits a rule of a listing into the matches before its timeouts and the action after them. `None` if it has no timeouts.
pub(super) fn split_listed(text: &str) -> Option<(&str, &str)> {
    let (matches, rest) = text.split_once(" ct timeout set \"")?;
    let (_name, action) = rest.split_once("\" ")?;
    Some((matches, action))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_longer_time_wait_of_the_host_is_changed() {
        assert!(Timeouts::new(|_| Some(30)).is_none());
        let timeouts = Timeouts::new(|_| Some(500)).unwrap();
        assert!(timeouts.policy.starts_with("time_wait: 63, syn_sent: 500, "));
        assert_ne!(timeouts.name, Timeouts::new(|_| Some(501)).unwrap().name);
    }
}
