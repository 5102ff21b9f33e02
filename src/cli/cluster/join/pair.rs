//! The option `--tie-break`.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use lvsd::config::{MAX_BYTES, edit, read_limited};
use lvsd::membership::joining::{Applicant, Joiner};
use lvsd::membership::ping_host;

use crate::cli::client::block_on;

pub(super) const RISK: &str = "The pair fails over by tie_break: if both directors reach the ping host but not each other, both take the VIPs.";

/// Fails if the tie-break that the applicant wants would not work here. `draft` is the file that the director offers.
pub(super) fn check(applicant: &Applicant, draft: &[u8]) -> anyhow::Result<()> {
    let Some(host) = applicant.tie_break else { return Ok(()) };
    ensure!(
        has_tie_break(draft, host),
        "the director has an earlier release, which ignores --tie-break; upgrade it first"
    );
    block_on(ping_host::check(host, &applicant.name))
}

/// Adds the tie-break after this machine has joined. Its daemon gets the new file like any other version.
pub(super) fn add_tie_break(file: &Path, joiner: &Joiner, host: IpAddr) -> anyhow::Result<()> {
    let text = read_limited(file, MAX_BYTES)?;
    // A repetition must start a stopped voter, without which the director has no majority for a change.
    if has_tie_break(&text, host) {
        return Ok(());
    }

    let nodes = edit::nodes(&text).unwrap_or_default();
    let me = nodes.into_iter().find(|node| node.key == Some(joiner.identity.key()));
    let me = me.with_context(|| format!("{} has changed; repeat this command", file.display()))?;
    let applicant = Applicant {
        name: me.name.to_string(),
        links: me.links,
        tie_break: Some(host),
        knows_keys_after_0_4: true,
    };
    let draft = block_on(joiner.fetch_file(&applicant))?;
    check(&applicant, &draft)?;
    block_on(joiner.enter(&applicant))?;
    Ok(())
}

fn has_tie_break(text: &[u8], host: IpAddr) -> bool {
    edit::with_tie_break(text, host).is_ok_and(|edited| edited == text)
}
