//! The findings that need no packets. The status shows them, and `lvsd doctor` adds the results of its probes.

pub(crate) mod code;
pub(crate) mod host;
pub(crate) mod limits;
pub(crate) mod peers;
pub(crate) mod services;

use super::{Finding, Status};
use crate::config::Config;
use crate::config::text::shell_word;
use crate::kernel::Host;

pub(crate) use code::Code;
pub(crate) use limits::reached_limits;
pub(crate) use services::doubts_paths;

/// What the configuration, the status and the settings of the kernel show. The problems of the status are not among them.
#[must_use]
pub(crate) fn findings(config: &Config, status: &Status, host: &Host) -> Vec<Finding> {
    let mut findings = host::findings(config, host);
    findings.extend(config.services.iter().filter_map(|service| services::scheduler(config, service)));
    findings.extend(services::unverified_paths(config, status, host));
    findings.extend(peers::findings(status));
    findings
}

/// The path of the configuration, for the shell.
pub(crate) fn file(config: &Config) -> String {
    shell_word(&config.path.to_string_lossy()).into_owned()
}

/// The command for a finding that only a change of the configuration corrects.
pub(crate) fn edit(config: &Config) -> String {
    format!("${{EDITOR:-vi}} {} && lvsd reload", file(config))
}
