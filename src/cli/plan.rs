//! `lvsd plan`.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{self, Path};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::bail;

use super::{check, client, colour, file_error, load_discovered, this_node};
use crate::api::{PlanQuery, Planned};
use crate::config::Config;
use crate::director::{self, Current, Preview};
use crate::doctor::exposure;
use crate::kernel::nat::{self, Change, RuleSet, nft};
use crate::kernel::{self, Linux};
use crate::realservers::health::HealthTracker;
use crate::realservers::overrides::document;
use crate::reconcile::routed_vips::RoutedVips;
use crate::reconcile::state::{self, Found, State, Store};
use crate::reconcile::{self, Observed};
use crate::{cluster, daemon};

/// Prints what a reload would change. Without a daemon, prints what `lvsd run` would change.
pub(super) fn plan(socket: &Path, file: &Path, node: Option<&str>) -> anyhow::Result<ExitCode> {
    let (config, _) = load_discovered(&this_node(node), file)
        .map_err(|report| file_error(file, &report.with_excerpts(colour(&io::stderr()))))?;
    let query = PlanQuery { file: path::absolute(file)? };
    let of_rules = exposure::rule_effects(&config, config.tracks_connections());
    let Preview { changes, summary, notes } = client::block_on(async {
        let daemon = client::Daemon::at(socket)?;
        match daemon.post("/v1/plan", &query, config.text.expose().clone()).await {
            Ok(Planned { done: true, message, changes, notes }) => {
                Ok(Preview { changes, summary: message, notes })
            }
            Ok(Planned { message, .. }) => bail!(message),
            Err(error) if client::is_absent(&error) => without_daemon(config, node),
            Err(error) => Err(error),
        }
    })?;
    let mut out = io::stdout().lock();
    for line in changes.iter().chain([&summary]) {
        writeln!(out, "{line}")?;
    }
    for note in notes.iter().chain(&of_rules) {
        let _ = writeln!(io::stderr(), "note: {note}");
    }
    Ok(if changes.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(2) })
}

fn without_daemon(config: Config, node: Option<&str>) -> anyhow::Result<Preview> {
    let directory = Store::default_directory();
    let mut state = match state::peek(&directory)? {
        Found::State(state) => state,
        Found::Nothing => State::default(),
        Found::Damaged(_) => bail!("the state file is damaged; `lvsd run` renames it and starts without it"),
    };
    let cluster = cluster::ClusterSettings::new(&config, &daemon::node_name(node)?)?;
    let is_witness = cluster.is_some_and(|cluster| cluster.is_witness());
    if is_witness && !state.has_objects() {
        return Ok(Preview { changes: Vec::new(), summary: reconcile::summary(&[]), notes: Vec::new() });
    }
    let config = if is_witness { config.for_witness() } else { config };
    for warning in check::host_warnings(&config) {
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
    let mut health = HealthTracker::default();
    let is_known = |service: &_, endpoint| state.has_realserver(service, endpoint);
    health.restore(&state::read_health(&directory), &config, is_known, Instant::now());

    let kernel = kernel::Handle::new(Linux::open()?);
    let observed = Observed::new(&kernel, &config, BTreeSet::new(), &state)?;
    // At start-up, the daemon first removes the cluster's leftover VIP addresses or resumes their leases.
    let leaving: Vec<_> = state.of_cluster(&observed.kernel.addresses).cloned().collect();
    state.addresses.extend(leaving);
    let routed_vips = RoutedVips::default();
    let overrides =
        config.cluster.as_ref().map(|_| document::read(&cluster::stored_cib(&directory))).unwrap_or_default();
    let current = Current {
        health: &health,
        state: &state,
        overrides: &overrides,
        routed_vips: &routed_vips,
        adopt: false,
    };
    let plan = director::plan(&config, current, observed, false)?;
    Ok(plan.preview(&nat_changes(&plan.kernel.rules)?))
}

/// The changes to the NAT rules. In a cluster, this node is assumed to own the VIPs whose rules are installed.
fn nat_changes(rule_set: &RuleSet) -> anyhow::Result<Vec<Change>> {
    let installed = match nft::installed_rules() {
        Err(nft::Error::NotInstalled) if rule_set.is_empty() => Vec::new(),
        installed => installed?,
    };
    Ok(nat::changes(&rule_set.rules(&rule_set.installed_vips(&installed)), &installed))
}
