//! The option `--tie-break`.

use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use lvsd::config::edit::TieBreakHost;
use lvsd::config::{Config, MAX_BYTES, TieBreak, edit, read_limited};
use lvsd::membership::joining::{Applicant, Joiner};
use lvsd::membership::tie_break_host;

use crate::cli::client::block_on;
use crate::cli::member::Machine;

/// The tie-break that the operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Ping(IpAddr),
    Gateway,
}

impl Wanted {
    /// Finds the third host. A repeated join keeps the gateway of the file.
    pub(super) fn host(self, config: &Config) -> anyhow::Result<TieBreakHost> {
        let present = config.cluster.as_ref().and_then(|cluster| cluster.tie_break);
        Ok(match (self, present) {
            (Self::Ping(host), _) => TieBreakHost::Ping(host),
            (Self::Gateway, Some(TieBreak::Gateway(gateway))) => TieBreakHost::Gateway(gateway),
            (Self::Gateway, _) => TieBreakHost::Gateway(tie_break_host::find_gateway(config)?),
        })
    }
}

/// Says how a pair fails over, and names the limits.
pub(super) fn describe(tie_break: TieBreak, config: &Config) -> String {
    let TieBreak::Gateway(gateway) = tie_break else {
        return "The pair fails over by tie_break: if both directors reach the ping host but not each other, both take the VIPs."
            .to_owned();
    };
    let mut lines = vec![format!(
        "The pair fails over with the gateway {gateway} as its witness.\n\
         A VIP can have two owners if that address answers on both sides of a split, as with a pair of routers.\n\
         While their heartbeats are lost, both directors accept changes, and one of them loses its changes afterwards."
    )];
    lines.extend(config.gateway_warnings(gateway).iter().map(|warning| format!("warning: {warning}")));
    lines.join("\n")
}

/// Fails if the tie-break that the applicant wants would not work here. `draft` is the file that the director offers.
pub(super) fn check(applicant: &Applicant, draft: &[u8], config: &Config) -> anyhow::Result<()> {
    let Some(host) = applicant.tie_break_host() else { return Ok(()) };
    ensure!(
        has_tie_break(draft, host),
        "the director has an earlier release, which ignores --tie-break; upgrade it first"
    );
    block_on(tie_break_host::check(host, config, &applicant.name))
}

/// Adds the tie-break after this machine has joined, and describes it. The daemon gets the new file like any other version.
pub(super) fn add_tie_break(machine: &Machine, joiner: &Joiner, wanted: Wanted) -> anyhow::Result<String> {
    let text = read_limited(&machine.file, MAX_BYTES)?;
    let (config, _) = machine.parse(&text)?;
    let host = wanted.host(&config)?;
    // A repetition must start a stopped voter, without which the director has no majority for a change.
    if has_tie_break(&text, host) {
        return Ok(describe(host.into(), &config));
    }

    let nodes = edit::nodes(&text).unwrap_or_default();
    let me = nodes.into_iter().find(|node| node.key == Some(joiner.identity.key()));
    let me = me.with_context(|| format!("{} has changed; repeat this command", machine.file.display()))?;
    let applicant = Applicant::new(me.name.to_string(), me.links).with_tie_break(host);
    let draft = block_on(joiner.fetch_file(&applicant))?;
    check(&applicant, &draft, &config)?;
    block_on(joiner.enter(&applicant))?;
    Ok(describe(host.into(), &config))
}

fn has_tie_break(text: &[u8], host: TieBreakHost) -> bool {
    edit::with_tie_break(text, host).is_ok_and(|edited| edited == text)
}
