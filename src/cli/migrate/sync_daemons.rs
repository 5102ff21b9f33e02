//! The IPVS sync daemons of the replaced program. They are threads of the kernel, and outlive that program.

use anyhow::Context;
use ipvs::{Connection, SyncDaemon};
use lvsd::cluster::sync;
use lvsd::config::text::shell_word;

use crate::cli::output::{print_progress, print_remark};

/// The sync daemons that a migration has stopped.
#[derive(Default)]
pub(super) struct StoppedDaemons(Vec<SyncDaemon>);

impl StoppedDaemons {
    /// Stops the sync daemons of other programs. The kernel keeps the connections that they have copied.
    pub(super) fn stop_foreign(&mut self) -> anyhow::Result<()> {
        for daemon in sync::foreign_daemons()? {
            Connection::open()?.stop_daemon(daemon.role).with_context(|| {
                format!("cannot stop the kernel's {} synchronisation daemon", daemon.role)
            })?;
            self.0.push(daemon);
        }
        Ok(())
    }

    /// Starts the daemons with their former settings. A failure is only printed, because the replaced program must start in any case.
    pub(super) fn start_again(&self) {
        for daemon in &self.0 {
            let started = Connection::open().and_then(|mut ipvs| ipvs.start_daemon(daemon));
            if let Err(error) = started {
                print_remark(format_args!(
                    "connections are not synchronised: {error}; run `{}`",
                    start_command(daemon)
                ));
            }
        }
    }

    /// Prints how to start each daemon. `--back` leaves that to the unit, since the role of this director can change until then.
    pub(super) fn report(&self, unit: &str) {
        for daemon in &self.0 {
            print_progress(format_args!(
                "stopped the kernel's {} synchronisation daemon on {}, because lvsd runs its own; if you go back and {unit} does not \
                 start that daemon, run `{}`",
                daemon.role,
                daemon.interface,
                start_command(daemon)
            ));
        }
    }
}

fn start_command(daemon: &SyncDaemon) -> String {
    let SyncDaemon { role, interface, sync_id, max_length, group, port, ttl } = daemon;
    let interface = shell_word(interface.as_str());
    let mut parts =
        vec![format!("lvsd ipvs --start-daemon {role} --mcast-interface {interface} --syncid {sync_id}")];
    parts.extend(max_length.map(|length| format!("--sync-maxlen {length}")));
    parts.extend(group.map(|group| format!("--mcast-group {}", group.address())));
    parts.extend(port.map(|port| format!("--mcast-port {port}")));
    parts.extend(ttl.map(|ttl| format!("--mcast-ttl {ttl}")));
    parts.join(" ")
}
