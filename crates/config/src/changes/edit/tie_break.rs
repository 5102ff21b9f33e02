//! The `tie_break` of `lvsd cluster join`. A comment distinguishes it from an operator's `tie_break`, so earlier releases can read the file.

use std::net::IpAddr;

use toml::de::{DeTable, DeValue};

use super::tokens::Tokens;
use super::{EditError, expected};
use crate::reading::section::one_or_many;
use crate::reading::value;
use crate::tables::cluster::TieBreak;
use crate::text;

/// Existing files have this comment, so its words must not change.
const MARK: &str = "# lvsd removes this line once three nodes vote";

/// The third host that decides between the directors of a pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TieBreakHost {
    Ping(IpAddr),
    Gateway(IpAddr),
}

impl TieBreakHost {
    #[must_use]
    pub const fn address(self) -> IpAddr {
        let (Self::Ping(address) | Self::Gateway(address)) = self;
        address
    }

    /// The value of `tie_break`.
    fn value(self) -> String {
        match self {
            Self::Ping(_) => "\"ping\"".to_owned(),
            Self::Gateway(gateway) => format!("{{ gateway = \"{gateway}\" }}"),
        }
    }

    fn is_selected_by(self, tie_break: &DeValue<'_>) -> bool {
        match self {
            Self::Ping(_) => !tie_break.is_table(),
            Self::Gateway(gateway) => gateway_of(tie_break) == Some(gateway),
        }
    }
}

impl From<TieBreakHost> for TieBreak {
    fn from(host: TieBreakHost) -> Self {
        match host {
            TieBreakHost::Ping(_) => Self::Ping,
            TieBreakHost::Gateway(gateway) => Self::Gateway(gateway),
        }
    }
}

fn gateway_of(tie_break: &DeValue<'_>) -> Option<IpAddr> {
    value::gateway(tie_break.get("gateway")?.get_ref()).ok()
}

/// Adds what a file lacks for a tie-break by `host`. Replaces another tie-break, unless an operator has written it.
pub fn with_tie_break(bytes: &[u8], host: TieBreakHost) -> Result<Vec<u8>, EditError> {
    let original = text::decode(bytes);
    let file = DeTable::parse(&original).map_err(|_| EditError::NoNodes)?.into_inner();
    let cluster = file.get("cluster").ok_or(EditError::NoNodes)?.get_ref();
    let name = cluster.get("name").ok_or(EditError::NoNodes)?;
    let present = cluster.get("tie_break");
    if present.is_some_and(|present| !host.is_selected_by(present.get_ref())) {
        return with_tie_break(&without_tie_break(bytes).ok_or(EditError::OtherTieBreak)?, host);
    }

    let mut lines = Vec::new();
    match (host, cluster.get("ping")) {
        (TieBreakHost::Ping(host), Some(ping)) => {
            // Any ping host breaks a tie, so a further host would not have the effect that the operator expects.
            let mut hosts = ping.get_ref().get("hosts").into_iter().flat_map(one_or_many);
            if !hosts.any(|listed| value::address(listed.get_ref()).is_ok_and(|address| address == host)) {
                return Err(EditError::OtherPingHosts);
            }
        }
        (TieBreakHost::Ping(host), None) => lines.push(format!("ping = {{ hosts = [\"{host}\"] }}")),
        (TieBreakHost::Gateway(_), _) => {}
    }
    if present.is_none() {
        lines.push(format!("tie_break = {}  {MARK}", host.value()));
    }
    if lines.is_empty() {
        return Ok(bytes.to_vec());
    }

    let mut tokens = Tokens::new(&original);
    for line in &lines {
        tokens.add_line_below(name, line);
    }
    let edited = text::encode_like(bytes, &tokens.into_text());
    expected::verify(edited, &expected::with_cluster_keys(bytes, &lines.join("\n")))
        .map_err(|_| EditError::NoHeader)
}

/// The gateway or the first ping host of a file whose `tie_break` is that of [`with_tie_break`].
#[must_use]
pub fn tie_break_host(bytes: &[u8]) -> Option<TieBreakHost> {
    without_tie_break(bytes)?;
    let text = text::decode(bytes);
    let file = DeTable::parse(&text).ok()?.into_inner();
    let cluster = file.get("cluster")?.get_ref();
    if let Some(gateway) = gateway_of(cluster.get("tie_break")?.get_ref()) {
        return Some(TieBreakHost::Gateway(gateway));
    }
    let first = one_or_many(cluster.get("ping")?.get_ref().get("hosts")?).first()?;
    value::address(first.get_ref()).ok().map(TieBreakHost::Ping)
}

/// Removes the `tie_break` that [`with_tie_break`] has added. The ping hosts stay. Returns `None` if the file has no such line.
#[must_use]
pub fn without_tie_break(bytes: &[u8]) -> Option<Vec<u8>> {
    let original = text::decode(bytes);
    if !original.contains(MARK) {
        return None;
    }
    let file = DeTable::parse(&original).ok()?.into_inner();
    let tie_break = file.get("cluster")?.get_ref().get("tie_break")?;
    let mut tokens = Tokens::new(&original);
    if !tokens.has_comment(tie_break, MARK) {
        return None;
    }
    tokens.remove_pair(tie_break);
    let edited = text::encode_like(bytes, &tokens.into_text());
    expected::verify(edited, &expected::without_cluster_key(bytes, "tie_break")).ok()
}
