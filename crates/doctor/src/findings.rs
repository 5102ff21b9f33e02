//! The findings that need no packets. The status shows them, and `lvsd doctor` adds the results of its probes.
//!
//! The tests are functions of the configuration, the status and a snapshot of the kernel's settings (`Host`). They run whenever the
//! director builds a status. `Code` lists all kinds of findings, including the results of probes.
//!
//! - `host` checks sysctls, and how full the conntrack and neighbour tables are.
//! - `buckets` compares the connections of IPVS with the size of its hash table.
//! - `services` checks schedulers, bursts of SYNs, and whether failed checks through VIPs can be trusted.
//! - `routes` reports the routes and rules of VIPs that miss their purpose.
//! - `peers` compares the nodes' versions and clocks.
//! - `limits` reports the limits that health checks have reached.

pub(crate) mod buckets;
pub mod host;
pub(crate) mod limits;
pub(crate) mod peers;
pub mod ports;
pub mod routes;
pub(crate) mod services;

use config::Config;
use config::text::shell_word;
use kernel::Host;
use status::{Finding, Status};

pub use limits::reached_limits;
pub use services::doubts_paths;

/// Derives diagnostic findings from the configuration, the status and the kernel's settings. Does not repeat the problems of the status.
#[must_use]
pub fn findings(config: &Config, status: &Status, host: &Host) -> Vec<Finding> {
    let mut findings = host::findings(config, host);
    findings.extend(config.services.iter().filter_map(|service| services::scheduler(config, service)));
    findings.extend(services::unverified_paths(config, status, host));
    findings.extend(status.services.iter().filter_map(services::syn_burst));
    findings.extend(status.services.iter().filter_map(|service| ports::scarce(config, service)));
    findings.extend(buckets::small_connection_table(status, host));
    findings.extend(peers::findings(status));
    findings
}

/// The path of the configuration file, quoted for the shell.
pub(crate) fn file(config: &Config) -> String {
    shell_word(&config.path.to_string_lossy()).into_owned()
}

/// The command suggested for a problem that only editing the configuration corrects.
pub(crate) fn edit(config: &Config) -> String {
    format!("${{EDITOR:-vi}} {} && lvsd reload", file(config))
}

/// The command that switches on a key of `[host]` and reloads. It opens the editor unless the change is certain to leave a valid file.
pub(crate) fn enable_host_key(config: &Config, key: &str) -> String {
    let text = String::from_utf8_lossy(config.text.expose());
    let file = file(config);
    let without_comments = text.lines().filter_map(|line| line.split('#').next());
    let lines: Vec<_> = without_comments.map(str::trim).collect();
    let defines_host =
        |line: &&str| line.trim_start_matches(['\u{feff}', '[', ' ', '"', '\'']).starts_with("host");

    if lines.iter().any(|line| line.contains(key) || line.contains('\0')) {
        edit(config)
    } else if lines.iter().filter(|line| **line == "[host]").count() == 1 {
        format!(r"sed -i --follow-symlinks '/^\s*\[host\]/a {key} = true' {file} && lvsd reload")
    } else if lines.iter().any(defines_host) {
        edit(config)
    } else {
        format!(r"printf '\n[host]\n{key} = true\n' >> {file} && lvsd reload")
    }
}
