//! The VIPs that several directors serve at the same time.

use std::net::IpAddr;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::wording::Level;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoutedVip {
    pub name: String,
    #[schemars(with = "Vec<String>")]
    pub addresses: Vec<IpAddr>,
    /// Whether this director advertises the VIP.
    pub state: RouteState,
    /// When the route entered its state.
    #[schemars(with = "support::schema::DateTime")]
    pub since: Timestamp,
    /// Why this director does or does not advertise the VIP.
    pub reason: String,
    /// The number of services on the VIP.
    pub services: usize,
    /// The VIP's state at each director, including the local director, in configuration order.
    pub directors: Vec<RoutedVipDirector>,
}

/// Whether routers send a director packets for a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RouteState {
    Advertised,
    /// The route is withdrawn, but the director still accepts packets.
    Withdrawing,
    Withdrawn,
}

impl RouteState {
    #[must_use]
    pub(crate) const fn level(self) -> Level {
        match self {
            Self::Advertised => Level::Good,
            Self::Withdrawing | Self::Withdrawn => Level::Note,
        }
    }
}

/// The state of a routed VIP at one director, as known to the local director.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoutedVipDirector {
    pub node: String,
    /// Whether the director advertises the VIP. Null if the director is not heard, or does not report the VIP.
    pub advertised: Option<bool>,
    /// The number of services with a realserver or a fallback at the director. Null until its first checks have finished.
    pub serving: Option<u8>,
    /// Whether the director selects the same realservers for clients as the local director. Null if unknown.
    pub selection_match: Option<bool>,
    /// Why the director does or does not advertise the VIP.
    pub reason: String,
}

impl RoutedVip {
    /// The addresses as they are shown.
    pub(crate) fn address_texts(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    /// The directors that advertise the VIP.
    pub fn advertisers(&self) -> impl Iterator<Item = &str> {
        let advertisers = self.directors.iter().filter(|director| director.advertised == Some(true));
        advertisers.map(|director| director.node.as_str())
    }

    /// How many directors advertise the VIP, such as "2 of 3 directors".
    #[must_use]
    pub fn share(&self) -> String {
        format!("{} of {} directors", self.advertisers().count(), self.directors.len())
    }

    /// The reason for the VIP's state, followed by the directors that do not advertise it or select other realservers.
    #[must_use]
    pub(crate) fn remark(&self) -> String {
        let mut remarks = vec![self.reason.clone()];
        for director in &self.directors {
            if director.advertised != Some(true) && director.reason != self.reason {
                remarks.push(format!("not advertised by {}: {}", director.node, director.reason));
            }
        }
        for director in &self.directors {
            if director.selection_match == Some(false) {
                remarks.push(format!("{} selects other realservers", director.node));
            }
        }
        remarks.join("; ")
    }
}
