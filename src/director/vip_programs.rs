//! Runs a VIP's `on_acquire` or `on_release` program when this director has acquired or released the VIP.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::future::pending;

use failover::VipId;
use healthcheck::child::{self, Program};
use healthcheck::passwords::redact_arguments;
use jiff::Timestamp;
use tokio::task::JoinSet;

use crate::config::{Name, Vip, VipProgram};
use crate::status::build::SHOW_LOG;
use crate::status::findings::Code;
use crate::status::{Finding, Health};
use crate::support::events::{Events, Kind};
use crate::support::object::Object;

pub(super) struct VipPrograms {
    vips: BTreeMap<Name, VipState>,
    running: JoinSet<(Name, Result<(), String>)>,
    events: Events,
}

struct VipState {
    /// The VIP's last configuration, kept so that `on_release` still runs after a reload has removed the VIP.
    vip: Vip,
    /// Whether this director owned the VIP at the last update that was acted on. `None`, as at start-up, makes the next update run
    /// `on_acquire` or `on_release` in any case.
    is_owned: Option<bool>,
    is_running: bool,
    /// Why the VIP's last `on_acquire` or `on_release` program failed.
    failure: Option<Finding>,
}

impl VipPrograms {
    pub(super) fn new(events: Events) -> Self {
        Self { vips: BTreeMap::new(), running: JoinSet::new(), events }
    }

    /// Starts the `on_acquire` or `on_release` programs of VIPs whose ownership has changed, and of all VIPs at start-up. Each VIP runs one
    /// program at a time. A failed program is retried when the VIP's configuration changes.
    pub(super) fn update(&mut self, configured: &[Vip], owned: &[VipId]) {
        for vip in configured {
            let state = self.vips.entry(vip.name.clone()).or_insert_with(|| VipState {
                vip: vip.clone(),
                is_owned: None,
                is_running: false,
                failure: None,
            });
            if state.vip != *vip {
                state.vip.clone_from(vip);
                if state.failure.is_some() {
                    state.is_owned = None;
                }
            }
        }
        for (name, state) in self.vips.iter_mut().filter(|(_, state)| !state.is_running) {
            let is_owned = owned.contains(&VipId::of(name.as_str()));
            if state.is_owned.replace(is_owned) == Some(is_owned) {
                continue;
            }
            state.failure = None;
            let program = if is_owned { &state.vip.on_acquire } else { &state.vip.on_release };
            if let Some(program) = program.clone() {
                state.is_running = true;
                let (name, environment) = (name.clone(), environment(&state.vip, is_owned));
                self.running.spawn(async move { (name, run(&program, &environment).await) });
            }
        }
        self.vips.retain(|name, state| {
            state.is_running || state.is_owned == Some(true) || configured.iter().any(|vip| vip.name == *name)
        });
    }

    /// Waits until an `on_acquire` or `on_release` program ends, forever if none runs.
    pub(super) async fn next_end(&mut self) {
        let Some(Ok((name, result))) = self.running.join_next().await else { return pending().await };
        let Some(state) = self.vips.get_mut(&name) else { return };
        state.is_running = false;
        if let Err(error) = result {
            let key = if state.is_owned == Some(true) { "on_acquire" } else { "on_release" };
            let (object, what) = (Object::Vip(name.to_string()), format!("`{key}` failed: {error}"));
            self.events.record(Kind::VipProgramFailed, object.clone(), what.clone(), "cluster");
            let finding = Code::StatusProblem.finding(object, what, SHOW_LOG);
            state.failure = Some(finding.into_problem(Health::Degraded, Timestamp::now()));
        }
    }

    #[must_use]
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// The VIPs whose last `on_acquire` or `on_release` program failed.
    pub(super) fn problems(&self) -> impl Iterator<Item = Finding> {
        self.vips.values().filter_map(|state| state.failure.clone())
    }
}

async fn run(
    VipProgram { program, timeout }: &VipProgram,
    environment: &[(String, String)],
) -> Result<(), String> {
    let program = Program {
        path: &program.path,
        arguments: &program.arguments,
        environment,
        input: &[],
        user: program.user.as_ref(),
    };
    let result = child::run(program, *timeout).await.into_result();
    result.map_err(|why| redact_arguments(&why, program.arguments))
}

fn environment(vip: &Vip, is_owned: bool) -> Vec<(String, String)> {
    let kind = if is_owned { Kind::VipAcquired } else { Kind::VipReleased };
    let addresses: Vec<String> = vip.addresses.iter().map(ToString::to_string).collect();
    let variables = [
        ("LVSD_OCCASION", kind.to_string()),
        ("LVSD_VIP", vip.name.to_string()),
        ("LVSD_ADDRESSES", addresses.join(" ")),
        ("LVSD_INTERFACE", vip.interface.to_string()),
    ];
    variables.map(|(name, value)| (name.to_owned(), value)).into()
}
