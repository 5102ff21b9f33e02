//! The fields of the status whose JSON is one of a few words.
//!
//! A later release can add words, so each enum keeps an unknown word in `Other`, and prints it unchanged. For the same reason, the JSON
//! schema describes these fields as plain strings.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use failover::NoQuorumPolicy;
use serde_with::{DeserializeFromStr, SerializeDisplay};
use strum::{Display, EnumString};

/// What a node does in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Display, EnumString, SerializeDisplay, DeserializeFromStr)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    Director,
    Witness,
    #[strum(default)]
    Other(String),
}

impl From<failover::Role> for Role {
    fn from(role: failover::Role) -> Self {
        match role {
            failover::Role::Director => Self::Director,
            failover::Role::Witness => Self::Witness,
        }
    }
}

/// The setting `no_quorum_policy`.
#[derive(Clone, Debug, PartialEq, Eq, Display, EnumString, SerializeDisplay, DeserializeFromStr)]
#[strum(serialize_all = "lowercase")]
pub enum Policy {
    Stop,
    Freeze,
    Ignore,
    #[strum(default)]
    Other(String),
}

impl From<NoQuorumPolicy> for Policy {
    fn from(policy: NoQuorumPolicy) -> Self {
        match policy {
            NoQuorumPolicy::Stop => Self::Stop,
            NoQuorumPolicy::Freeze => Self::Freeze,
            NoQuorumPolicy::Ignore => Self::Ignore,
        }
    }
}

/// How packets get to a realserver.
#[derive(Clone, Debug, PartialEq, Eq, Display, EnumString, SerializeDisplay, DeserializeFromStr)]
#[strum(serialize_all = "lowercase")]
pub enum ForwardingMethod {
    Nat,
    #[strum(serialize = "dr")]
    DirectRouting,
    #[strum(serialize = "tun")]
    Tunnel,
    Local,
    #[strum(default)]
    Other(String),
}

/// What an operator has decided about a realserver.
#[derive(Clone, Debug, PartialEq, Eq, Display, EnumString, SerializeDisplay, DeserializeFromStr)]
#[strum(serialize_all = "lowercase")]
pub enum OverrideAction {
    Drain,
    Disable,
    Enable,
    Weight,
    #[strum(default)]
    Other(String),
}

impl From<model::Action> for OverrideAction {
    fn from(action: model::Action) -> Self {
        match action {
            model::Action::Drain => Self::Drain,
            model::Action::Disable => Self::Disable,
            model::Action::Enable => Self::Enable,
            model::Action::Weight(_) => Self::Weight,
        }
    }
}

/// A transport protocol.
#[derive(Clone, Debug, PartialEq, Eq, Display, EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
    #[strum(default)]
    Other(String),
}

/// How a service selects its packets.
#[derive(Clone, Debug, Default, PartialEq, Eq, SerializeDisplay, DeserializeFromStr)]
pub enum ServiceProtocol {
    /// The service gets no packets: lvsd only checks its realservers. The text is empty.
    #[default]
    ChecksOnly,
    /// By a firewall mark that the operator's rules set. The text is `fwm`.
    FirewallMark,
    /// By address and port, for at least one protocol. The text is a list such as `tcp,udp`.
    Transport(Vec<Protocol>),
}

impl ServiceProtocol {
    /// The transport protocols. Empty for a firewall mark, whose protocols lvsd does not know.
    #[must_use]
    pub fn transports(&self) -> &[Protocol] {
        match self {
            Self::ChecksOnly | Self::FirewallMark => &[],
            Self::Transport(protocols) => protocols,
        }
    }
}

impl From<Protocol> for ServiceProtocol {
    fn from(protocol: Protocol) -> Self {
        Self::Transport(vec![protocol])
    }
}

impl fmt::Display for ServiceProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ChecksOnly => Ok(()),
            Self::FirewallMark => f.write_str("fwm"),
            Self::Transport(protocols) => {
                let names: Vec<_> = protocols.iter().map(ToString::to_string).collect();
                f.write_str(&names.join(","))
            }
        }
    }
}

impl FromStr for ServiceProtocol {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(match text {
            "" => Self::ChecksOnly,
            "fwm" => Self::FirewallMark,
            list => Self::Transport(list.split(',').map(Protocol::from).collect()),
        })
    }
}

#[cfg(test)]
mod tests;
