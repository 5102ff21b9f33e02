//! `--apply` and `--undo`. A file records each change before it is made, and which services need it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, bail, ensure};
use lvsd::support::files::write_atomically;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use serde_with::{Seq, serde_as};

use super::commands::{Change, Commands, WAIT_FOR_UDEV};
use super::needs::{Need, Needs, first_conflict};
use crate::cli::output::print_progress;

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Route flags that `ip route show` prints but `ip route replace` rejects.
const ROUTE_STATES: [&str; 5] = ["linkdown", "dead", "offload", "rt_offload", "rt_trap"];

/// The record of what `--apply` has changed on this machine, held under an exclusive lock.
pub(super) struct Record {
    path: PathBuf,
    content: Content,
    _lock: Flock<File>,
}

#[serde_as]
#[derive(Default, Serialize, Deserialize)]
struct Content {
    /// The kernel's boot ID. A record from an earlier boot is discarded, since no change survives a reboot.
    boot: String,
    services: BTreeMap<String, Needs>,
    /// The realserver settings that `--apply` had to change, each with the value that it overwrote.
    #[serde_as(as = "Seq<(_, _)>")]
    changes: BTreeMap<Need, Option<String>>,
}

impl Record {
    /// Locks and reads the record of changes made by `--apply`, blocking while another command holds the lock.
    pub(super) fn open(directory: &Path) -> anyhow::Result<Self> {
        let lock = fs::create_dir_all(directory)
            .and_then(|()| File::open(directory))
            .and_then(|file| Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into()))
            .with_context(|| format!("cannot lock {}", directory.display()))?;

        let path = directory.join("realserver.json");
        let content: Content = match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).with_context(|| {
                format!(
                    "cannot read {}; if you delete it, --undo leaves earlier changes in place",
                    path.display()
                )
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Content::default(),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };

        let boot =
            fs::read_to_string(BOOT_ID).with_context(|| format!("cannot read {BOOT_ID}"))?.trim().to_owned();
        // The settings do not survive a reboot, so a record from an earlier boot has nothing to undo.
        let content = if content.boot == boot { content } else { Content { boot, ..Content::default() } };
        Ok(Self { path, content, _lock: lock })
    }

    pub(super) fn apply(mut self, service: &str, needs: Needs) -> anyhow::Result<()> {
        for (other, other_needs) in &self.content.services {
            if other != service
                && let Some(conflict) = first_conflict(&needs, other_needs)
            {
                bail!("service {service} would break service {other} on this machine: {conflict}");
            }
        }

        let former = self.content.services.get(service).cloned();
        if let Err(error) = self.set_needs(service, Some(needs)) {
            match self.set_needs(service, former) {
                Ok(()) => bail!("{error:#}; the changes are rolled back"),
                Err(rollback_error) => bail!(
                    "{error:#}; the rollback failed too: {rollback_error:#}; correct this, and repeat --apply or --undo"
                ),
            }
        }
        print_progress(format_args!("this machine is ready for service {service}, until it reboots"));
        Ok(())
    }

    pub(super) fn undo(mut self, service: &str) -> anyhow::Result<()> {
        let was_applied = self.content.services.contains_key(service);
        // Run even if the service is not recorded, to finish an earlier `--undo` that failed.
        if let Err(error) = self.set_needs(service, None) {
            bail!("{error:#}; correct this, and repeat --undo");
        }
        if !was_applied {
            print_progress(format_args!("nothing is recorded for service {service} since the last boot"));
        }
        for other in self.content.services.keys() {
            print_progress(format_args!("what service {other} needs stays"));
        }
        Ok(())
    }

    /// Undoes the realserver settings that no service needs any more, and applies those that `service` requires.
    /// If `needs` is `None`, the service is removed from the record.
    fn set_needs(&mut self, service: &str, needs: Option<Needs>) -> anyhow::Result<()> {
        match &needs {
            Some(needs) => self.content.services.insert(service.to_owned(), needs.clone()),
            None => self.content.services.remove(service),
        };
        self.save()?;

        // Undo in reverse order, so that a VIP is removed before its ARP sysctls.
        for (need, former) in self.content.changes.clone().into_iter().rev() {
            let is_needed = self.content.services.values().any(|needs| needs.contains(&need));
            if !is_needed {
                restore(&need.commands(), former.as_deref())?;
                self.content.changes.remove(&need);
                self.save()?;
            }
        }

        for need in needs.unwrap_or_default() {
            self.meet(need)?;
        }
        Ok(())
    }

    /// Applies a setting that is not yet in effect. Saves the former value first, so that `--undo` also works after an interruption.
    fn meet(&mut self, need: Need) -> anyhow::Result<()> {
        if matches!(need, Need::LooseFilter { .. }) {
            // Not every machine has udev.
            let _ = output(WAIT_FOR_UDEV);
        }
        let commands = need.commands();
        if is_met(&commands)? {
            return Ok(());
        }

        let current = current_value(&commands)?;
        let former = self.content.changes.entry(need).or_default();
        // If somebody has deleted the route that an earlier run added, still remember the original route for `--undo`.
        if current.is_some() {
            *former = current;
        }
        self.save()?;
        change(&commands.change)
    }

    fn save(&self) -> anyhow::Result<()> {
        let Self { path, content, .. } = self;
        if content.services.is_empty() && content.changes.is_empty() {
            let removed = if path.exists() { fs::remove_file(path) } else { Ok(()) };
            return removed.with_context(|| format!("cannot delete {}", path.display()));
        }
        write_atomically(path, &serde_json::to_vec_pretty(content)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

/// Reverses a change, unless it was never made or somebody has set another value since.
fn restore(commands: &Commands, former: Option<&str>) -> anyhow::Result<()> {
    let is_met = is_met(commands)?;
    if let Some(replaced) = &commands.replaces
        && let Some(former) = former
    {
        // Also restore a route that has been deleted. A missing sysctl cannot be restored, because its device is gone.
        let is_route = commands.remove.is_some();
        if is_met || (is_route && current_value(commands)?.is_none()) {
            change(&replaced.write(former))?;
        }
    } else if is_met && let Some(remove) = &commands.remove {
        change(remove)?;
    }
    Ok(())
}

/// Whether a required realserver setting is in place. False if its test command fails, as it does without the device or module.
fn is_met(commands: &Commands) -> anyhow::Result<bool> {
    let stdout = output(&commands.test)?.stdout;
    let is_expected = |line: &str| match &commands.expected {
        Some(expected) => line == expected,
        None => !line.is_empty(),
    };
    Ok(String::from_utf8_lossy(&stdout).lines().map(str::trim).any(is_expected))
}

/// Returns the sysctl value or route that a realserver setup command would overwrite.
fn current_value(commands: &Commands) -> anyhow::Result<Option<String>> {
    let Some(replaced) = &commands.replaces else { return Ok(None) };
    // The next hops of a route are on indented lines. Only the first route is replaced.
    let text = succeed(&replaced.read())?.replace("\n\t", " ");
    Ok(text.lines().next().map(writable))
}

/// Strips what `ip route replace` rejects from a listed route: state flags, and the expanded next hops of a route with `nhid`.
fn writable(value: &str) -> String {
    let has_nhid = value.contains(" nhid ");
    let mut words = value.split_whitespace().filter(|word| !ROUTE_STATES.contains(word));
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        match word {
            "nexthop" if has_nhid => break,
            "via" | "dev" if has_nhid => {
                // Skip the argument, which for `via` can follow its family.
                let _ = words.find(|word| *word != "inet6");
            }
            "onlink" if has_nhid => {}
            _ => kept.push(word),
        }
    }
    kept.join(" ")
}

fn change(change: &Change) -> anyhow::Result<()> {
    print_progress(change);
    match change {
        Change::Run(command) => succeed(command).map(drop),
        Change::Write { path, value } => fs::write(path, value).with_context(|| format!("`{change}` failed")),
    }
}

fn succeed(command: &str) -> anyhow::Result<String> {
    let Output { status, stdout, stderr } = output(command)?;
    let message = String::from_utf8_lossy(&stderr);
    ensure!(status.success(), "`{command}` failed: {}", message.trim());
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}

fn output(command: &str) -> anyhow::Result<Output> {
    let mut words = command.split(' ');
    let program = words.next().unwrap_or_default();
    Command::new(program)
        .args(words)
        .output()
        .with_context(|| format!("cannot run {program}, which must be in PATH"))
}
