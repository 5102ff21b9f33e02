//! Questions about the text of a configuration file. Parsing a large file takes too long for the main thread.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use failover::rollout::Checksum;
use tokio::task::spawn_blocking;

use crate::config::{self, Config, Purpose, edit, reduce_for_witness};

/// The content of a configuration file.
pub(crate) type Text = Arc<[u8]>;

pub(crate) fn checksum_of(text: &[u8]) -> Checksum {
    Checksum(config::checksum(text))
}

/// The file for a witness.
pub(crate) async fn reduced(text: Text) -> anyhow::Result<Text> {
    let reduced = spawn_blocking(move || reduce_for_witness(&text)).await?;
    Ok(reduced.context("the file is invalid")?.into())
}

pub(crate) async fn nodes_of(text: &Text) -> Option<Vec<config::Node>> {
    let text = Arc::clone(text);
    spawn_blocking(move || edit::nodes(&text)).await.ok()?
}

/// The file without the `tie_break` that a join has written. `None` if the file has no such line.
pub(crate) async fn without_tie_break(text: Text) -> Option<Text> {
    let edited = spawn_blocking(move || edit::without_tie_break(&text)).await.ok()?;
    edited.map(Text::from)
}

/// The keys of a file that version 0.4.0 refuses.
pub(crate) async fn keys_after_0_4(text: Text) -> BTreeSet<&'static str> {
    spawn_blocking(move || edit::keys_after_0_4(&text)).await.unwrap_or_default()
}

/// The VIPs and services of a text that belongs at `path`. Empty if the text is invalid here.
pub(crate) async fn describe(path: &Path, text: Text) -> anyhow::Result<Config> {
    let path = path.to_owned();
    Ok(spawn_blocking(move || Config::parse_for(&Purpose::Description, &path, &text))
        .await?
        .unwrap_or_default())
}
