//! Runs the monitors of the VIPs as the daemon will: in a copy of its unit, with all drop-ins.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use anyhow::Context as _;
use futures_util::future::join_all;
use healthcheck::{CheckContext, CheckId, Prober};
use lvsd::config::{Config, Vip, VipMonitor};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::switch::LVSD;
use crate::cli::client::block_on;
use crate::cli::output::print_json;
use crate::cli::systemd::{output_of, systemctl};
use crate::cli::{load, this_node};

const TRIAL: &str = "lvsd-trial.service";
const UNIT_FILE: &str = "/run/systemd/system/lvsd-trial.service";
const RESULT_FILE: &str = "/run/lvsd-trial.json";

/// A monitor with a higher `fall` would keep the operator waiting.
const MAX_ATTEMPTS: u32 = 3;
/// How many programs run at the same time.
const MAX_PROGRAMS: usize = 64;

#[derive(Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) vip: String,
    pub(super) monitor: String,
    pub(super) required: bool,
    pub(super) detail: String,
}

/// The monitors that fail on this machine. `file` has the text of `config`.
pub(super) fn failures(config: &Config, file: &Path) -> anyhow::Result<Vec<Failure>> {
    if config.vips.iter().all(|vip| vip.monitors.is_empty()) {
        return Ok(Vec::new());
    }
    let unit = output_of(&["cat", LVSD]).context("lvsd has no unit; install its package")?;
    let unit = [unit, overrides(&env::current_exe()?, file).into_bytes()].concat();
    // systemd would not truncate the result of an interrupted trial.
    let _ = fs::remove_file(RESULT_FILE);
    fs::write(UNIT_FILE, unit).with_context(|| format!("cannot write {UNIT_FILE}"))?;

    let result = systemctl(&["start", TRIAL]).and_then(|()| Ok(fs::read(RESULT_FILE)?));
    let _ = systemctl(&["reset-failed", TRIAL]);
    let _ = fs::remove_file(UNIT_FILE);
    let _ = fs::remove_file(RESULT_FILE);
    let result = result.with_context(|| {
        format!("lvsd cannot try the monitors in its unit; `journalctl -u {TRIAL}` has the reason. Nothing was changed")
    })?;
    serde_json::from_slice(&result).context("cannot read the results of the monitors")
}

/// The lines that turn the daemon's unit into the trial. In a unit, the last setting wins, and an empty one clears a list.
fn overrides(program: &Path, file: &Path) -> String {
    format!(
        "\n[Service]\nType=oneshot\nRestart=no\nWatchdogSec=0\nExecStartPre=\nExecStartPost=\nExecStop=\nExecStopPost=\nExecStart=\n\
         ExecStart=\"{}\" try-monitors \"{}\"\nStandardOutput=file:{RESULT_FILE}\nStandardError=journal\n",
        program.display(),
        file.display()
    )
}

/// `lvsd try-monitors`.
pub(in crate::cli) fn try_monitors(file: &Path) -> anyhow::Result<ExitCode> {
    let config = load(&this_node(None), file)?;
    let results = block_on(async {
        let prober = Prober::new(MAX_PROGRAMS);
        let monitors = config.vips.iter().flat_map(|vip| vip.monitors.iter().map(move |entry| (vip, entry)));
        Ok(join_all(monitors.map(|(vip, entry)| try_monitor(&prober, vip, entry))).await)
    })?;
    print_json(&results.into_iter().flatten().collect::<Vec<_>>())?;
    Ok(ExitCode::SUCCESS)
}

async fn try_monitor(prober: &Prober, vip: &Vip, entry: &VipMonitor) -> Option<Failure> {
    let monitor = &entry.monitor;
    // A monitor of a VIP has its own address and port, if its type needs them.
    let address = SocketAddr::new(
        monitor.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
        monitor.port.unwrap_or(0),
    );
    let mut detail = String::new();
    for attempt in 0..monitor.pace.fall.get().min(MAX_ATTEMPTS) {
        if attempt > 0 {
            sleep(monitor.pace.fast_interval.min(monitor.timeout)).await;
        }
        let context = CheckContext::new(CheckId::default(), mpsc::channel(1).0);
        let outcome = Box::pin(prober.check(address, monitor, context)).await;
        if outcome.code.passed() {
            return None;
        }
        detail = outcome.detail;
    }
    Some(Failure { vip: vip.name.to_string(), monitor: entry.name(), required: entry.required, detail })
}
