//! `lvsd allow-apply`: has the daemon pin the keys of all nodes, and lets its systemd unit replace the configuration file.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use lvsd::api::{AllowApplyQuery, AllowApplyReply};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::sys::statvfs::{FsFlags, statvfs};

use super::client::converse;
use super::output::{exit_status, print_json, print_message, print_remark};
use super::systemd::{property, systemctl};

/// The unit of a witness gets no write access, since a witness keeps the received file in its state directory.
const UNIT: &str = "lvsd.service";
const DROP_INS: &str = "/etc/systemd/system/lvsd.service.d";
const DROP_IN: &str = "allow-apply.conf";

#[derive(Args)]
pub(super) struct Options {
    /// The fingerprint that this command has printed on another node. If the keys do not match it, nothing is pinned.
    fingerprint: Option<String>,
    /// Only print the fingerprint, to compare it between the nodes.
    #[arg(long)]
    print: bool,
    /// Leave out a dead node, in order to replace it. Name the same nodes on each other node.
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
    /// Remove the pins and the unit's write access.
    #[arg(long, conflicts_with_all = ["fingerprint", "print", "without"])]
    off: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn allow_apply(socket: &Path, options: Options) -> anyhow::Result<ExitCode> {
    let Options { fingerprint, print, without, off, json } = options;
    let without = if without.is_empty() { None } else { Some(without.join(",")) };
    let query = AllowApplyQuery { fingerprint, print, without, off };
    let mut reply: AllowApplyReply =
        converse(socket, async |daemon| daemon.post("/v1/allow-apply", &query, Vec::new()).await)?;

    // The path is only for the unit, and is left out of the JSON output.
    let file = reply.file.take();
    if reply.done
        && !print
        && let Some(file) = file
        && let Some(unit) = Unit::behind(socket)
    {
        let result = if off { Unit::forbid_writing() } else { unit.allow_writing(&file) };
        reply.done = result.is_ok();
        reply.message = match result {
            Ok(changes) => [changes, vec![reply.message]].concat().join("\n"),
            Err(error) => {
                format!("{}\ncannot change the write access of {UNIT}: {error:#}", reply.message)
            }
        };
    }

    if json {
        print_json(&reply)?;
    } else if reply.done {
        print_message(&reply.message)?;
    } else {
        print_remark(&reply.message);
    }
    Ok(exit_status(reply.done))
}

/// Lets the daemon replace `file`, if it runs in the director's unit. That can restart the daemon. Returns lines for the operator.
pub(super) fn allow_writing(socket: &Path, file: &str) -> anyhow::Result<Vec<String>> {
    let Some(unit) = Unit::behind(socket) else { return Ok(Vec::new()) };
    unit.allow_writing(file).with_context(|| format!("cannot change the write access of {UNIT}"))
}

/// The main process of the director's systemd unit.
struct Unit {
    pid: i32,
    uid: u32,
}

impl Unit {
    /// Returns `None` unless the main process of the unit listens on the control socket.
    fn behind(socket: &Path) -> Option<Self> {
        let stream = UnixStream::connect(socket).ok()?;
        let daemon = getsockopt(&stream, PeerCredentials).ok()?;
        let pid = daemon.pid();
        // Both a daemon in another PID namespace and a stopped unit have the PID 0.
        if pid == 0 || property(UNIT, "MainPID") != pid.to_string() {
            return None;
        }
        Some(Self { pid, uid: daemon.uid() })
    }

    /// Lets the unit create and rename files beside `file`. Returns lines for the operator.
    fn allow_writing(&self, file: &str) -> anyhow::Result<Vec<String>> {
        let mut directory = fs::canonicalize(file).with_context(|| format!("cannot find {file}"))?;
        directory.pop();
        let mut lines = Vec::new();
        if let Some(line) = write_drop_in(&[&directory])? {
            lines.push(line);
        }
        if fs::metadata(&directory)?.uid() != self.uid {
            lines.push(format!(
                "warning: {} belongs to another user; make sure that its permissions let the daemon (uid {}) create files",
                directory.display(), self.uid
            ));
        }
        systemctl(&["daemon-reload"])?;

        // Look at the daemon's own mounts, so that a repetition completes an interrupted run.
        let mount = statvfs(format!("/proc/{}/root{}", self.pid, directory.display()).as_str());
        let is_writable = mount.is_ok_and(|mount| !mount.flags().contains(FsFlags::ST_RDONLY));
        if !is_writable {
            let restarted = Self::restart()?;
            lines.push(restarted);
        }
        Ok(lines)
    }

    /// Undoes [`allow_writing`](Self::allow_writing). Returns lines for the operator.
    fn forbid_writing() -> anyhow::Result<Vec<String>> {
        let path = Path::new(DROP_INS).join(DROP_IN);
        if !path.exists() {
            return Ok(Vec::new());
        }

        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        // This fails if the unit has other drop-ins.
        let _ = fs::remove_dir(DROP_INS);
        systemctl(&["daemon-reload"])?;
        let restarted = Self::restart()?;
        Ok(vec![format!("removed {}", path.display()), restarted])
    }

    fn restart() -> anyhow::Result<String> {
        systemctl(&["restart", UNIT]).map(|()| format!("restarted {UNIT}"))
    }
}

/// Gives the director's unit write access to `directories` from its next start. Returns a line for the operator if that is new.
pub(super) fn write_drop_in(directories: &[&Path]) -> anyhow::Result<Option<String>> {
    let path = Path::new(DROP_INS).join(DROP_IN);
    let text = directories.iter().copied().map(drop_in).collect::<anyhow::Result<String>>()?;
    // `lvsd allow-apply` must not take away the second directory of a join.
    if fs::read_to_string(&path).is_ok_and(|existing| existing.starts_with(&text)) {
        return Ok(None);
    }
    fs::create_dir_all(DROP_INS)
        .and_then(|()| fs::write(&path, text))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(Some(format!("wrote {}", path.display())))
}

fn drop_in(directory: &Path) -> anyhow::Result<String> {
    let is_special = |c: char| c.is_control() || matches!(c, '"' | '\\' | '%');
    let name = directory.to_str().filter(|name| !name.contains(is_special));
    let name = name.with_context(|| {
        format!("systemd would misread the name {}; move the file to /etc/lvsd", directory.display())
    })?;
    // With the `-`, the unit still starts after the directory was removed.
    Ok(format!("# `lvsd allow-apply --off` removes this file.\n[Service]\nReadWritePaths=\"-{name}\"\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_directory_adds_nothing_to_the_unit() {
        assert!(drop_in(Path::new("/srv/a b")).unwrap().ends_with("\nReadWritePaths=\"-/srv/a b\"\n"));
        for name in ["/a\nUser=root", "/a\" \"/etc", "/a\\", "/%E"] {
            assert!(drop_in(Path::new(name)).is_err(), "{name}");
        }
    }
}
