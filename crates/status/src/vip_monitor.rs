//! The monitors of a VIP, and what they say about the program that serves its clients.

use config::text::{operand, shell_word};
use healthcheck::Check;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::wording::names;
use super::{Status, Vip};

/// A monitor of a VIP. A director that is in neither list has no result yet, is not heard, or has another file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VipMonitor {
    /// What the monitor checks, such as `process haproxy`.
    pub name: String,
    pub required: bool,
    /// Whether all directors on which this required monitor passes are equally good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stateless: bool,
    /// Whether the monitor counts on the owner alone. Other directors are in `fails_on` if it has lately failed while they owned the VIP.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub owner_only: bool,
    /// The unit that a monitor of the type `systemd` watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The process that a monitor of the type `process` watches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    pub passes_on: Vec<String>,
    pub fails_on: Vec<String>,
    /// The code and the detail of this director's last check.
    pub last_check: Option<String>,
}

impl VipMonitor {
    /// A configured monitor without results.
    #[must_use]
    pub fn of(configured: &config::VipMonitor) -> Self {
        let config::VipMonitor { required, stateless, owner_only, .. } = *configured;
        let monitor = Self { name: configured.name(), required, stateless, owner_only, ..Self::default() };
        match &configured.monitor.check {
            Check::Systemd(unit) => Self { unit: Some(unit.clone()), ..monitor },
            Check::Process(process) => Self { process: Some(process.clone()), ..monitor },
            _ => monitor,
        }
    }

    /// Whether the monitor keeps the VIP on an owner on which it passes.
    #[must_use]
    pub const fn is_stateful(&self) -> bool {
        self.required && !self.stateless
    }

    /// The name of the program, if the monitor watches one by its name.
    pub(super) fn program(&self) -> Option<String> {
        self.unit.as_deref().or(self.process.as_deref()).map(|name| names(&[name]))
    }

    pub(super) fn fails(&self, node: &str) -> bool {
        self.fails_on.iter().any(|other| other == node)
    }

    /// Such as `haproxy does not run there`, for the place `there`.
    pub(super) fn failure(&self, place: &str) -> String {
        match self.program() {
            Some(program) => format!("{program} does not run {place}"),
            None => format!("the monitor {} fails {place}", names(&[&self.name])),
        }
    }

    /// Such as `haproxy runs there`.
    pub(super) fn success(&self, place: &str) -> String {
        match self.program() {
            Some(program) => format!("{program} runs {place}"),
            None => format!("the monitor {} passes {place}", names(&[&self.name])),
        }
    }

    /// Such as `haproxy runs on no director`. `None` unless the cluster has several directors, and the monitor fails on all of them.
    pub(super) fn failure_everywhere(&self, status: &Status) -> Option<String> {
        let directors: Vec<_> = status.cluster.as_ref()?.directors().collect();
        let fails_everywhere = directors.len() > 1 && directors.iter().all(|node| self.fails(&node.name));
        fails_everywhere.then(|| match self.program() {
            Some(program) => format!("{program} runs on no director"),
            None => self.failure("on all directors"),
        })
    }

    /// The command that shows why the monitor fails on `node`.
    pub(super) fn command(&self, status: &Status, vip: &Vip, node: &str) -> String {
        let command = match (&self.unit, &self.process) {
            (Some(unit), _) => format!("systemctl status {}", operand(unit)),
            (_, Some(process)) => format!("ps -f -C {}", shell_word(process)),
            // Only the director that has run a check knows its result.
            _ => format!("lvsd explain vip {}", operand(&vip.name)),
        };
        if node == status.node {
            return command;
        }
        // The remote shell parses the command again.
        let has_quotes = command.contains(['\'', '\\']);
        let remote = if has_quotes { shell_word(&command).into_owned() } else { command };
        format!("ssh {} {remote}", operand(&node))
    }
}

impl Vip {
    /// The first monitor that fails on the owner.
    pub(super) fn failing_monitor(&self) -> Option<&VipMonitor> {
        self.failing_monitors().next()
    }

    pub(super) fn failing_monitors(&self) -> impl Iterator<Item = &VipMonitor> {
        let owner = self.owner.as_deref();
        self.monitors.iter().filter(move |monitor| owner.is_some_and(|owner| monitor.fails(owner)))
    }

    /// The first monitor, if all monitors are known to pass on the owner.
    pub(super) fn passing_monitor(&self) -> Option<&VipMonitor> {
        let owner = self.owner.as_ref()?;
        let all_pass = self.monitors.iter().all(|monitor| monitor.passes_on.contains(owner));
        // A monitor with `owner_only` also counts as passing while its program starts.
        self.monitors.iter().find(|monitor| !monitor.owner_only).filter(|_| all_pass)
    }
}
