//! The nftables table of this network namespace, which the program `nft` reads and writes.
//!
//! That program is the only stable interface to nftables.

mod capabilities;

use std::collections::BTreeSet;
use std::env;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use netlink_packet_core::{NetlinkBuffer, NlasIterator};
use nix::libc::NETLINK_NETFILTER;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use strum::VariantArray as _;
use support::time_limit::TimeLimit;
use support::watchdog::{Component, Watchdog};

use super::chain::{Branch, Chain};
use super::conntrack::{self, StaleFlows};
use super::interrupted::Interrupted;
use super::rules::tracked::Services;
use super::rules::{Action, Body, InstalledRule};
use super::timeouts::{self, Timeouts};
use crate::netlink::{NetlinkClient, Subscription, messages};
use crate::sysctl::{Sysctl, Sysctls};
use crate::{KernelError, NullKernel, optional_module};
use capabilities::InUse;

pub(super) use capabilities::Capabilities;

/// No other program uses this nftables table.
const FAMILY: &str = "inet";
pub(super) const TABLE: &str = "lvsd";

/// The bounds of the time after which the daemon kills `nft` and tries again. A takeover that waits for rules fails at that time.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout for commands, which make only one attempt.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The time between two checks whether `nft` has ended. It usually runs for about ten times as long.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// After its first second, `nft` is checked less often.
const SLOW_RUN: Duration = Duration::from_secs(1);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time between two checks whether the table still fits the host. The kernel announces no change of the host's timeouts.
const HOST_INTERVAL: Duration = Duration::from_secs(10);
/// The number of characters of an error message of `nft` that are reported.
const MAX_MESSAGE: usize = 500;
/// The directories with administration programs, which are not in the `PATH` of every user.
const SBIN: [&str; 2] = ["/usr/sbin", "/sbin"];

/// `NFNLGRP_NFTABLES`; group n is bit n - 1.
const GROUP: u32 = 7;
/// The size of `struct nfgenmsg`.
pub(super) const HEADER: usize = 4;
/// The netlink attribute with the name of the nftables table, in the messages about tables, chains, rules and sets alike.
const TABLE_NAME: u16 = 1;
/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_DELTABLE`
const DELETE_TABLE: u16 = 10 << 8 | 2;
/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETGEN`
const GET_GENERATION: u16 = 10 << 8 | 16;

/// A failure to run `nft`. The table is unchanged after an error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no program nft on this machine; install the package nftables")]
    NotInstalled,
    #[error("the kernel has no nftables; load it with `modprobe nf_tables` (in a container: on the host)")]
    NoModule,
    #[error("start nft")]
    Start(#[source] io::Error),
    #[error("nft did not end within {}s, and was killed", .0.as_secs())]
    Timeout(Duration),
    #[error("nft: {0}")]
    Failed(String),
}

impl Error {
    /// Whether this machine lacks the program or the kernel's part of nftables. That is no fault while lvsd needs no rules.
    #[must_use]
    pub const fn is_unavailable(&self) -> bool {
        matches!(self, Self::NotInstalled | Self::NoModule)
    }
}

/// What happened to lvsd's nftables table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TableChange {
    #[default]
    None,
    Changed,
    Deleted,
}

/// Access to lvsd's nftables table in the kernel.
pub trait Table: Send {
    /// Reads the rules in lvsd's nftables table; none if the table does not exist.
    fn read(&mut self) -> Result<Vec<InstalledRule>, Error>;

    /// Replaces all rules of lvsd's nftables table in one transaction.
    fn replace(&mut self, rules: &[InstalledRule]) -> Result<(), Error>;

    /// Deletes stale flows from conntrack, and returns their number. Returns `None` if it has stopped early, because other work is urgent.
    fn delete_flows(
        &mut self,
        stale: &StaleFlows,
        is_urgent: &dyn Fn() -> bool,
    ) -> Result<Option<usize>, KernelError>;

    /// Makes the conntrack entries of connections to these addresses accept any sequence number. Returns `false` if it has
    /// stopped early, because other work is urgent.
    fn make_liberal(
        &mut self,
        _vips: &BTreeSet<IpAddr>,
        _is_urgent: &dyn Fn() -> bool,
    ) -> Result<bool, KernelError> {
        Ok(true)
    }

    /// Begins to tickle the clients of these services, whose rules were missing for a while.
    fn tickle_clients(&mut self, _services: Arc<Services>) -> Result<(), KernelError> {
        Ok(())
    }

    /// The last change to lvsd's nftables table by any program, including this one, since the last call.
    fn take_change(&mut self) -> Result<TableChange, KernelError>;

    /// Replaces a table that already has these rules, if it does not fit the host's settings, its kernel or this release.
    fn refresh(&mut self, _rules: &[InstalledRule]) -> Result<(), Error> {
        Ok(())
    }

    /// When to call `take_change` even without a notification.
    fn next_poll(&self) -> Option<Instant> {
        None
    }

    /// A file descriptor that becomes readable when lvsd's nftables table changes.
    fn change_fd(&self) -> Option<BorrowedFd<'_>>;

    /// The flag by which another thread says that the daemon ends, and cannot wait for a slow `nft`.
    fn stop_flag(&self) -> Arc<AtomicBool> {
        Arc::default()
    }
}

/// Runs `nft`, and allows more time after each slow run.
#[derive(Debug)]
struct Runner {
    limit: TimeLimit,
    is_stopping: Arc<AtomicBool>,
    watchdog: Watchdog,
}

impl Default for Runner {
    fn default() -> Self {
        Self {
            limit: TimeLimit::new(MIN_TIMEOUT, MAX_TIMEOUT),
            is_stopping: Arc::default(),
            watchdog: Watchdog::default(),
        }
    }
}

impl Runner {
    fn for_command() -> Self {
        Self { limit: TimeLimit::new(COMMAND_TIMEOUT, COMMAND_TIMEOUT), ..Self::default() }
    }

    fn run(&self, arguments: &[&str], input: &str) -> Result<String, Error> {
        self.limit.measure(|| run_within(self, arguments, input))
    }

    fn timeout(&self) -> Duration {
        if self.is_stopping.load(Ordering::Relaxed) { MIN_TIMEOUT } else { self.limit.get() }
    }

    /// The thread does not hang while it waits for `nft`. A restart would not help if `nft` waits for a disk.
    fn sleep(&self, time: Duration) {
        self.watchdog.report(Component::Rules);
        thread::sleep(time);
    }
}

/// lvsd's nftables table in the current network namespace.
#[derive(Debug, Default)]
pub struct Nft {
    /// The receiver of nftables notifications. `None` until the kernel has loaded nftables; there is no table before that.
    monitor: Option<Subscription>,
    /// Whether the table has rules to which [`Timeouts`] apply.
    needs_timeouts: bool,
    /// Whether the table has a rule that logs FTP transfers.
    needs_log: bool,
    in_use: InUse,
    runner: Runner,
    interrupted: Interrupted,
    /// Whether the table has a chain with the name that an earlier release has given it.
    has_former_chain: bool,
}

impl Nft {
    /// Reports the progress of the `rules` thread while `nft` runs.
    #[must_use]
    pub fn watched(watchdog: Watchdog) -> Self {
        Self { runner: Runner { watchdog, ..Runner::default() }, ..Self::default() }
    }

    /// Notes which optional statements the rules need.
    fn set_needs(&mut self, rules: &[InstalledRule]) {
        self.needs_timeouts = rules.iter().any(|rule| matches!(rule.body, Body::Timed { .. }));
        self.needs_log = rules.iter().any(|rule| matches!(rule.body, Body::Logged { .. }));
    }

    /// The optional statements that the rules need on this host.
    fn wanted(&self) -> Capabilities {
        let timeouts = if self.needs_timeouts { Timeouts::for_host() } else { None };
        Capabilities { timeouts, has_log: self.needs_log }
    }

    /// Whether `refresh` has work to do.
    fn is_outdated(&self) -> bool {
        self.has_former_chain || self.in_use.is_outdated(&self.wanted(), Instant::now())
    }

    fn start_monitor(&mut self) {
        if self.monitor.is_none() {
            self.monitor = Subscription::open(NETLINK_NETFILTER, 1 << (GROUP - 1)).ok();
        }
    }
}

impl Table for Nft {
    fn read(&mut self) -> Result<Vec<InstalledRule>, Error> {
        self.start_monitor();
        let listing = listing(&self.runner)?;
        self.in_use.read(&listing);
        self.has_former_chain = listing.contains(&format!("chain {} {{", Chain::FORMER_HELPERS));
        Ok(parse_listing(&listing))
    }

    fn replace(&mut self, rules: &[InstalledRule]) -> Result<(), Error> {
        self.start_monitor();
        self.has_former_chain = false;
        self.set_needs(rules);
        let wanted = self.wanted();
        self.in_use.replace(&wanted, |capabilities| load(&self.runner, rules, capabilities))
    }

    fn refresh(&mut self, rules: &[InstalledRule]) -> Result<(), Error> {
        if self.has_former_chain {
            return self.replace(rules);
        }
        self.set_needs(rules);
        let wanted = self.wanted();
        if !self.in_use.is_outdated(&wanted, Instant::now()) {
            return Ok(());
        }
        self.in_use.improve(&wanted, |capabilities| load(&self.runner, rules, capabilities))
    }

    fn next_poll(&self) -> Option<Instant> {
        (self.needs_timeouts || self.needs_log).then(|| Instant::now() + HOST_INTERVAL)
    }

    fn delete_flows(
        &mut self,
        stale: &StaleFlows,
        is_urgent: &dyn Fn() -> bool,
    ) -> Result<Option<usize>, KernelError> {
        conntrack::delete_flows(stale, is_urgent)
    }

    fn make_liberal(
        &mut self,
        vips: &BTreeSet<IpAddr>,
        is_urgent: &dyn Fn() -> bool,
    ) -> Result<bool, KernelError> {
        // The kernel's value counts, since operators also set this sysctl themselves.
        if Sysctls::default().read(&Sysctl::IpvsConntrack).map_err(KernelError::new)? != Some(true.into()) {
            return Ok(true);
        }
        conntrack::liberal::make_liberal(vips, is_urgent)
            .map_err(KernelError::during("update the flows of a released VIP"))
    }

    fn tickle_clients(&mut self, services: Arc<Services>) -> Result<(), KernelError> {
        self.interrupted.tickle(services).map_err(KernelError::during("start a thread"))
    }

    fn take_change(&mut self) -> Result<TableChange, KernelError> {
        let mut change = if self.is_outdated() { TableChange::Changed } else { TableChange::None };
        let Some(monitor) = &mut self.monitor else { return Ok(change) };
        let drained = monitor.drain(|datagram| match datagram {
            Some(datagram) => change = last_change(datagram).unwrap_or(change),
            // Notifications were lost.
            None => change = TableChange::Changed,
        });
        drained.map_err(KernelError::during("watch nftables"))?;
        Ok(change)
    }

    fn change_fd(&self) -> Option<BorrowedFd<'_>> {
        self.monitor.as_ref().map(|monitor| monitor.socket.as_fd())
    }

    fn stop_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.runner.is_stopping)
    }
}

/// A witness node forwards no traffic, so its nftables table is always empty.
impl Table for NullKernel {
    fn read(&mut self) -> Result<Vec<InstalledRule>, Error> {
        Ok(Vec::new())
    }

    fn replace(&mut self, _: &[InstalledRule]) -> Result<(), Error> {
        Ok(())
    }

    fn delete_flows(&mut self, _: &StaleFlows, _: &dyn Fn() -> bool) -> Result<Option<usize>, KernelError> {
        Ok(Some(0))
    }

    fn take_change(&mut self) -> Result<TableChange, KernelError> {
        Ok(TableChange::None)
    }

    fn change_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

/// The rules in lvsd's nftables table; none if the table does not exist.
pub fn installed_rules() -> Result<Vec<InstalledRule>, Error> {
    Ok(parse_listing(&listing(&Runner::for_command())?))
}

/// The text of another program's table. It is empty if the table does not exist.
pub fn list_table(family: &str, name: &str) -> Result<String, Error> {
    table_listing(&Runner::for_command(), family, name)
}

/// Deletes another program's table.
pub fn delete_table(family: &str, name: &str) -> Result<(), Error> {
    Runner::for_command().run(&["delete", "table", family, name], "").map(drop)
}

fn load(runner: &Runner, rules: &[InstalledRule], capabilities: &Capabilities) -> Result<(), Error> {
    runner.run(&["-f", "-"], &script(rules, capabilities)).map(drop)
}

fn listing(runner: &Runner) -> Result<String, Error> {
    table_listing(runner, FAMILY, TABLE)
}

fn table_listing(runner: &Runner, family: &str, name: &str) -> Result<String, Error> {
    match runner.run(&["list", "table", family, name], "") {
        Err(Error::Failed(message)) if message.contains("No such file or directory") => Ok(String::new()),
        Err(Error::Failed(_)) if lacks_module() => Err(Error::NoModule),
        result => result,
    }
}

/// Whether the kernel cannot provide nftables. Each version of `nft` has other words for that, so this function asks the kernel.
fn lacks_module() -> bool {
    let answer = NetlinkClient::open(NETLINK_NETFILTER)
        .and_then(|mut netlink| netlink.request(GET_GENERATION, 0, &[0; HEADER]));
    answer.is_err_and(|error| optional_module::is_missing(&error))
}

/// An `nft` script that atomically replaces lvsd's table, or deletes it if there are no rules.
pub(super) fn script(rules: &[InstalledRule], capabilities: &Capabilities) -> String {
    let mut script = deletion(TABLE);
    if rules.is_empty() {
        return script;
    }
    let _ = writeln!(script, "table {FAMILY} {TABLE} {{");
    script.extend(capabilities.timeouts.as_ref().map(Timeouts::definition));

    for &chain in Chain::VARIANTS {
        let rules: Vec<_> =
            rules.iter().filter(|rule| rule.branch.is_none() && rule.chain == chain).collect();
        if rules.is_empty() {
            continue;
        }
        for (name, definition) in chain.objects() {
            let _ = writeln!(script, "\t{name} {{\n\t\t{definition}\n\t}}");
        }
        let _ =
            writeln!(script, "\tchain {} {{\n\t\ttype {}; policy accept;", chain.into_str(), chain.hook());
        finish_chain(&mut script, rules, capabilities);
    }

    for rules in rules.chunk_by(|a, b| a.branch == b.branch) {
        if let Some(branch) = rules.first().and_then(|rule| rule.branch) {
            let _ = writeln!(script, "\tchain {branch} {{");
            finish_chain(&mut script, rules, capabilities);
        }
    }

    // A map can lead to a chain that another program has flushed.
    let filled: BTreeSet<_> = rules.iter().filter_map(|rule| rule.branch).collect();
    let targets: BTreeSet<_> = rules.iter().flat_map(jump_targets).collect();
    for branch in targets.difference(&filled) {
        let _ = writeln!(script, "\tchain {branch} {{\n\t}}");
    }
    script.push_str("}\n");
    script
}

/// The branches that a rule names. Only its text tells them, since a rule to be restored comes from a listing.
fn jump_targets(rule: &InstalledRule) -> Vec<Branch> {
    let Body::Plain(text) = &rule.body else { return Vec::new() };
    text.split([' ', ',']).filter_map(Branch::named).collect()
}

/// Appends the rules of a chain and its closing brace.
fn finish_chain<'a>(
    script: &mut String,
    rules: impl IntoIterator<Item = &'a InstalledRule>,
    capabilities: &Capabilities,
) {
    for InstalledRule { tag, body, .. } in rules {
        let text = match (body, &capabilities.timeouts) {
            (Body::Timed { matches, action }, Some(timeouts)) => {
                format!("{matches} {} {action}", timeouts.statement())
            }
            // The rule stays, because its tag must be in the table.
            (Body::Logged { matches }, _) if !capabilities.has_log => {
                format!("{matches} {}", Action::Accept.text())
            }
            _ => body.to_string(),
        };
        let _ = match tag.as_str() {
            "" => writeln!(script, "\t\t{text}"),
            tag => writeln!(script, "\t\t{text} comment \"{tag}\""),
        };
    }
    script.push_str("\t}\n");
}

/// An `nft` script that deletes a table. `delete table` fails if the table does not exist, so the script adds it first.
#[must_use]
pub fn deletion(table: &str) -> String {
    format!("add table {FAMILY} {table}\ndelete table {FAMILY} {table}\n")
}

/// Parses the output of `nft list table`.
pub(super) fn parse_listing(listing: &str) -> Vec<InstalledRule> {
    let mut rules = Vec::new();
    let mut chain = Chain::Nat;
    let mut branch = None;
    let mut is_in_object = false;
    for line in listing.lines().map(str::trim) {
        if let Some(declaration) = line.strip_prefix("chain ") {
            let name = declaration.strip_suffix(" {").unwrap_or(declaration);
            chain = Chain::named(name).unwrap_or(Chain::Nat);
            branch = Branch::named(name);
        }
        if begins_object(line) {
            is_in_object = true;
        } else if line == "}" {
            is_in_object = false;
        }
        let is_declaration = ["table ", "chain ", "type "].iter().any(|keyword| line.starts_with(keyword));
        if line.is_empty() || line == "}" || is_declaration || is_in_object {
            continue;
        }

        let parts = line.strip_suffix('"').and_then(|line| line.rsplit_once(" comment \""));
        let (text, tag) = parts.unwrap_or((line, ""));
        // nft 1.0.6 adds this remark to the sets of ports in the rules of lvsd 0.3.0. A failed start could not restore them with it.
        let text = text.replace(" [invalid type]", "");
        rules.push(InstalledRule { tag: tag.to_owned(), body: parse_body(text), chain, branch });
    }
    rules
}

/// Finds the optional statements in a rule of a listing.
fn parse_body(text: String) -> Body {
    if let Some((matches, action)) = timeouts::split_listed(&text) {
        return Body::Timed { matches: matches.to_owned(), action: action.to_owned() };
    }
    match text.strip_suffix(&Action::LogTransfer.text()) {
        Some(matches) => Body::Logged { matches: matches.trim_end().to_owned() },
        None => Body::Plain(text),
    }
}

/// Whether a line of a listing begins the definition of a map, a helper or timeouts.
fn begins_object(line: &str) -> bool {
    let mut objects = Chain::VARIANTS.iter().flat_map(|chain| chain.objects());
    objects.any(|(name, _)| line.strip_suffix(" {") == Some(name)) || timeouts::defined_in(line).is_some()
}

/// Whether `nft` is in the search path. A positive result is cached, to avoid further disk access.
#[must_use]
pub fn is_installed() -> bool {
    static FOUND: OnceLock<()> = OnceLock::new();
    let exists = || env::split_paths(&search_path()).any(|directory| directory.join("nft").is_file());
    if FOUND.get().is_none() && exists() {
        FOUND.get_or_init(|| ());
    }
    FOUND.get().is_some()
}

/// The `PATH` for administration programs. It has no empty entry, which would mean the current directory.
#[must_use]
pub fn search_path() -> OsString {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).filter(|directory| !directory.as_os_str().is_empty());
    env::join_paths(directories.chain(SBIN.map(PathBuf::from))).unwrap_or_else(|_| SBIN.join(":").into())
}

/// Runs `nft` for a command, and returns its output.
pub fn run(arguments: &[&str], input: &str) -> Result<String, Error> {
    Runner::for_command().run(arguments, input)
}

/// Input and output are files in memory, since a full pipe would block. The `timeout` can become shorter while `nft` runs.
fn run_within(runner: &Runner, arguments: &[&str], input: &str) -> Result<String, Error> {
    let mut stdin = memory_file()?;
    let mut stdout = memory_file()?;
    let mut stderr = memory_file()?;
    stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).map_err(Error::Start)?;

    let child = Command::new("nft")
        .args(arguments)
        .env("PATH", search_path())
        .env("LC_ALL", "C")
        .process_group(0)
        .stdin(stdin)
        .stdout(stdout.try_clone().map_err(Error::Start)?)
        .stderr(stderr.try_clone().map_err(Error::Start)?)
        .spawn()
        .map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::NotInstalled,
            _ => Error::Start(error),
        })?;
    let status = wait(child, runner)?;
    if status.success() {
        return read_text(&mut stdout);
    }

    let message = read_text(&mut stderr)?;
    let lines: Vec<&str> = message.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let message: String = lines.join("; ").chars().take(MAX_MESSAGE).collect();
    Err(Error::Failed(if message.is_empty() { status.to_string() } else { message }))
}

fn wait(mut child: Child, runner: &Runner) -> Result<ExitStatus, Error> {
    let start = Instant::now();
    loop {
        if let Some(status) = child.try_wait().map_err(Error::Start)? {
            return Ok(status);
        }
        let elapsed = start.elapsed();
        if elapsed >= runner.timeout() {
            break;
        }
        runner.sleep(if elapsed < SLOW_RUN { POLL_INTERVAL } else { SLOW_POLL_INTERVAL });
    }
    let group = i32::try_from(child.id()).map(Pid::from_raw);
    // Reap `nft` only if the kill succeeded, or the wait could last for ever.
    let is_killed = group.is_ok_and(|group| killpg(group, Signal::SIGKILL).is_ok());
    while is_killed && matches!(child.try_wait(), Ok(None)) {
        runner.sleep(SLOW_POLL_INTERVAL);
    }
    Err(Error::Timeout(runner.timeout()))
}

fn memory_file() -> Result<File, Error> {
    let file = memfd_create("nft", MFdFlags::MFD_CLOEXEC).map_err(io::Error::from);
    file.map(File::from).map_err(Error::Start)
}

fn read_text(file: &mut File) -> Result<String, Error> {
    let mut bytes = Vec::new();
    file.rewind().and_then(|()| file.read_to_end(&mut bytes)).map_err(Error::Start)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The last change to lvsd's nftables table in a datagram of notifications. A malformed message counts as a change.
pub(super) fn last_change(datagram: &[u8]) -> Option<TableChange> {
    let change = |message: io::Result<NetlinkBuffer<&[u8]>>| {
        let Ok(message) = message else { return Some(TableChange::Changed) };
        let is_deleted = message.message_type() == DELETE_TABLE;
        let change = if is_deleted { TableChange::Deleted } else { TableChange::Changed };
        concerns_table(message.payload()).then_some(change)
    };
    messages(datagram).filter_map(change).last()
}

fn concerns_table(body: &[u8]) -> bool {
    let Ok(mut attributes) = NlasIterator::new(body.get(HEADER..).unwrap_or_default()) else { return true };
    attributes.any(|attribute| {
        attribute.kind_bare() == TABLE_NAME && attribute.value().strip_suffix(b"\0") == Some(TABLE.as_bytes())
    })
}

#[cfg(test)]
mod tests;
