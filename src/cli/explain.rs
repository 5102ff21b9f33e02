//! `lvsd explain` and `lvsd vip explain`.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use clap::Args;

use super::client::converse;
use crate::api::ExplainQuery;
use crate::cluster::cib::explanation::Explanation;
use crate::status::explain::SubjectKind;
use crate::status::text::explain_routed_vip;
use crate::status::{RoutedVip, Status};
use crate::support::format::printable_json;

#[derive(Args)]
pub(super) struct Options {
    kind: SubjectKind,
    /// The name; that of a realserver is SERVICE/REALSERVER.
    name: String,
}

#[derive(Args)]
pub(super) struct VipOptions {
    /// The name of the VIP; by default all VIPs.
    vip: Option<String>,
    /// Print what would happen if this node failed.
    #[arg(long, value_name = "NODE")]
    without: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs `lvsd explain`: prints the daemon's status page for one object as text.
pub(super) fn explain(socket: &Path, Options { kind, name }: Options) -> anyhow::Result<ExitCode> {
    let path = format!("/{}/{name}", kind.into_str());
    let text = converse(socket, async |daemon| daemon.page(&path).await)?;
    io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the placement of failover VIPs, and which directors advertise routed VIPs.
pub(super) fn vips(socket: &Path, VipOptions { vip, without, json }: VipOptions) -> anyhow::Result<ExitCode> {
    let status: Status = converse(socket, async |daemon| daemon.get("/v1/status", &()).await)?;
    let is_wanted = |routed: &RoutedVip| match &vip {
        Some(vip) => *vip == routed.name,
        None => without.is_none(),
    };
    let routed: Vec<RoutedVip> = status.routed_vips.into_iter().filter(is_wanted).collect();
    if let (Some(vip), Some(_), false) = (&vip, &without, routed.is_empty()) {
        bail!("vip {vip} is routed and does not move when a node fails: leave --without out");
    }
    // Skip the placement query if it cannot apply: it needs a cluster and a failover VIP.
    let has_placed = status.cluster.is_some() && !status.vips.is_empty();
    let only_routed = !routed.is_empty() && (vip.is_some() || !has_placed);
    let placed: Vec<Explanation> = if only_routed {
        Vec::new()
    } else {
        let query = ExplainQuery { vip, without };
        converse(socket, async |daemon| daemon.get("/v1/vip/explain", &query).await)?
    };
    let text = if json {
        let all = placed.iter().map(serde_json::to_value).chain(routed.iter().map(serde_json::to_value));
        printable_json(&serde_json::to_string(&all.collect::<Result<Vec<_>, _>>()?)?) + "\n"
    } else {
        let all = placed.iter().map(ToString::to_string).chain(routed.iter().map(explain_routed_vip));
        all.collect::<Vec<_>>().join("\n")
    };
    io::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}
