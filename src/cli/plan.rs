//! `lvsd plan`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io;
use std::path::{self, Path};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use lvsd::api::{PlanQuery, Planned};
use lvsd::config::{Config, Role};
use lvsd::director::{self, Current, Preview};
use lvsd::doctor::exposure;
use lvsd::kernel::nat::{self, Change, RuleSet, nft};
use lvsd::kernel::{self, Linux};
use lvsd::realservers::checks::trial::{Trial, TrialVerdict};
use lvsd::realservers::health::HealthTracker;
use lvsd::realservers::overrides::{Overrides, document};
use lvsd::reconcile::routed_vips::RoutedVips;
use lvsd::reconcile::state::{self, Found, State, Store};
use lvsd::reconcile::{self, Observed};
use lvsd::{cluster, daemon};

use super::output::{print_json, print_listing, print_remark};
use super::{File, check, client, colour, file_error, load_discovered, this_node};

/// The daemon can take 30 s to read the file, and a reload before it can take as long and then wait for its disk.
const PLAN_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Args)]
pub(super) struct Options {
    #[command(flatten)]
    file: File,
    /// Also run the new and changed checks once, including their programs. Needs root.
    #[arg(long = "try")]
    try_checks: bool,
    /// Print only the changes of the kernel. Only these count for the exit status.
    #[arg(long, conflicts_with = "try_checks")]
    kernel: bool,
    /// Print the plan as JSON.
    #[arg(long)]
    json: bool,
}

/// Prints what a reload would change. Without a daemon, prints what `lvsd run` would change.
pub(super) fn plan(socket: &Path, options: &Options, node: Option<&str>) -> anyhow::Result<ExitCode> {
    let file = &options.file.path;
    let try_checks = options.try_checks;
    let (config, _) = load_discovered(&this_node(node), file)
        .map_err(|report| file_error(file, &report.with_excerpts(colour(&io::stderr()))))?;
    let query = PlanQuery { file: path::absolute(file)?, try_checks };
    let rule_notes = exposure::rule_effects(&config, config.tracks_connections());

    let mut planned: Planned = client::block_on(async {
        match ask_daemon(socket, &query, &config).await {
            Err(error) if client::is_absent(&error) => {
                let cluster = cluster::ClusterSettings::new(&config, &daemon::node_name(node)?)?;
                let is_witness = cluster.is_some_and(|cluster| cluster.is_witness());
                let role = if is_witness { Role::Witness } else { Role::Director };
                Ok(without_daemon(config, role, try_checks).await?.into())
            }
            planned => planned,
        }
    })?;
    planned.notes.extend(rule_notes);
    if options.kernel {
        planned.differences.clear();
    }

    if options.json {
        print_json(&planned)?;
    } else if planned.done {
        print(&planned)?;
    }
    if !planned.done {
        bail!(planned.message);
    }
    Ok(exit_code(&planned))
}

async fn ask_daemon(socket: &Path, query: &PlanQuery, config: &Config) -> anyhow::Result<Planned> {
    let mut timeout = PLAN_TIMEOUT;
    if query.try_checks {
        timeout = timeout.saturating_add(Trial::new(config, &Config::default()).time_limit());
    }
    let daemon = client::Daemon::at(socket)?;
    client::within(timeout, daemon.post("/v1/plan", query, config.text.expose().clone())).await
}

fn exit_code(planned: &Planned) -> ExitCode {
    let results = planned.tried.iter().flatten().flat_map(|tried| &tried.results);
    let worst = results.map(|result| result.verdict).max();
    ExitCode::from(match worst {
        Some(TrialVerdict::Fail) => 3,
        Some(TrialVerdict::Unknown) => 4,
        _ if planned.changes.is_empty() && planned.differences.is_empty() => 0,
        _ => 2,
    })
}

fn print(planned: &Planned) -> anyhow::Result<()> {
    let mut out = String::new();
    for difference in &planned.differences {
        writeln!(out, "{difference}")?;
    }
    for line in planned.changes.iter().chain([&planned.message]) {
        writeln!(out, "{line}")?;
    }
    if let Some(trials) = &planned.tried {
        if trials.is_empty() {
            writeln!(out, "this node has no new or changed check to try")?;
        }
        for trial in trials {
            write!(out, "{trial}")?;
        }
    }
    print_listing(&out)?;
    for note in &planned.notes {
        print_remark(format_args!("note: {note}"));
    }
    Ok(())
}

pub(super) async fn without_daemon(config: Config, role: Role, try_checks: bool) -> anyhow::Result<Preview> {
    let directory = Store::default_directory();
    let mut state = match state::peek(&directory)? {
        Found::State(state) => state,
        Found::Nothing => State::default(),
        Found::Damaged(_) => bail!("the state file is damaged; `lvsd run` renames it and starts without it"),
    };
    let is_witness = role == Role::Witness;
    if is_witness && !state.has_objects() {
        return Ok(Preview {
            summary: reconcile::summary(&[]),
            tried: try_checks.then(Vec::new),
            ..Preview::default()
        });
    }

    let config = if is_witness { config.for_witness() } else { config };
    for warning in check::host_warnings(&config) {
        print_remark(format_args!("warning: {warning}"));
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
    let overrides = if config.cluster.is_some() {
        document::read(&cluster::stored_cib(&directory))
    } else {
        Overrides::default()
    };
    let current = Current {
        health: &health,
        state: &state,
        overrides: &overrides,
        routed_vips: &routed_vips,
        adopt: false,
    };
    let plan = director::plan(&config, current, observed, director::Removal::Drain)?;
    let mut preview = plan.preview(&nat_changes(&plan.kernel.rules)?);
    if try_checks {
        // Without a daemon, every check is new, so the trial compares the file with an empty configuration.
        preview.tried = Some(Trial::new(&config, &Config::default()).run(&directory).await);
    }
    Ok(preview)
}

/// The changes to the NAT rules. In a cluster, this node is assumed to own the VIPs whose rules are installed.
fn nat_changes(rule_set: &RuleSet) -> anyhow::Result<Vec<Change>> {
    let installed = match nft::installed_rules() {
        Err(error) if error.is_unavailable() && rule_set.is_empty() => Vec::new(),
        installed => installed?,
    };
    let owned_vips = rule_set.installed_vips(&installed);
    Ok(nat::changes(&rule_set.rules(&owned_vips), &installed))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_plan_of_a_frozen_daemon_ends() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("lvsd.sock");
        let _listener = UnixListener::bind(&socket).unwrap();
        let query = PlanQuery { file: "lvsd.toml".into(), try_checks: true };
        let config = Config::default();

        let answer =
            tokio::time::timeout(2 * PLAN_TIMEOUT, ask_daemon(&socket, &query, &config)).await.unwrap();
        assert_eq!(answer.map(drop).unwrap_err().to_string(), "the daemon does not answer");
    }
}
