//! Copies the conntrack entries of FTP. Neither a transfer nor a rewritten command causes a record of the master daemon.
//!
//! Each rewritten command leaves an expectation, or a transfer that a rule has logged. Only these sessions are looked up each second and
//! in the pause of a handover. An audit finds the entries that have ended, and lists conntrack in case the log has missed a transfer.

mod sessions;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use failover::VipId;
use kernel::nat::conntrack::ftp::expectations;
use kernel::nat::conntrack::ftp::log::TransferLog;
use kernel::nat::conntrack::transfer::{self, FlowKey, ServiceFlow};
use support::pacer::Pacer;
use support::threads;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::sleep_until;

use super::{BATCH, served};
use crate::sync::{Context, Update, schedule};
use sessions::Sessions;

/// How often conntrack is listed although the log reports no loss. Another program can delete the log's rule for a moment.
const LISTING_INTERVAL: Duration = Duration::from_secs(60);
/// Audits take less than 10 % of the time.
const AUDIT_PACER: Pacer = Pacer::new(10);

#[derive(Default)]
pub(super) struct Ftp {
    sessions: Mutex<Sessions>,
    log: Mutex<Log>,
}

#[derive(Default)]
struct Log {
    /// `None` unless a service has `ftp`.
    socket: Option<TransferLog>,
    has_warned: bool,
    /// How often the log may have missed transfers.
    gaps: u64,
    /// The `gaps` at the start of the last successful listing.
    closed_gaps: u64,
}

impl Log {
    fn open(&mut self) {
        match TransferLog::open() {
            Ok(socket) => self.socket = Some(socket),
            Err(error) if !self.has_warned => {
                tracing::warn!(%error, "cannot receive the log of FTP transfers, so planned moves wait for a listing of conntrack");
                self.has_warned = true;
            }
            Err(_) => {}
        }
    }
}

impl Ftp {
    /// The entries decide instead of the configuration, because a firewall can also assign the helper.
    pub(super) fn notice(&self, flow: &ServiceFlow) {
        if flow.is_closed {
            return;
        }
        if let Some((client, service)) = flow.control_connection() {
            self.sessions().insert(FlowKey { client, service, ..flow.key() }, Some(flow.key()));
        } else if flow.is_ftp_control() {
            self.sessions().insert(flow.key(), None);
        }
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        threads::lock(&self.sessions)
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        threads::lock(&self.log)
    }

    fn may_lack_transfers(&self) -> bool {
        let log = self.log();
        log.gaps != log.closed_gaps && (log.socket.is_some() || !self.sessions().is_empty())
    }
}

/// Passes the changed sessions to the sender tasks once a second.
pub(in crate::sync) async fn follow(context: Arc<Context>) -> anyhow::Result<()> {
    loop {
        find_changes(&context);
        while publish_due(&context, BATCH) {
            yield_now().await;
            context.until_peers_keep_up().await;
        }
        sleep_until(schedule::next_read()).await;
    }
}

pub(in crate::sync) async fn audit(context: Arc<Context>) -> anyhow::Result<()> {
    let ftp = &context.translations.ftp;
    let mut last_listing = Instant::now();
    let mut next_audit = last_listing;
    loop {
        sleep_until(schedule::next_read()).await;
        let start = Instant::now();
        if start < next_audit {
            continue;
        }

        let is_listing_due = start - last_listing >= LISTING_INTERVAL && !ftp.sessions().is_empty();
        // A standby closes the gap before its log was opened, so that a takeover needs no listing.
        let is_owner = !context.owned().is_empty();
        let has_gap = ftp.may_lack_transfers() && (is_owner || ftp.log().socket.is_some());
        if has_gap || (is_listing_due && is_owner) {
            list(&context).await;
            last_listing = start;
        }

        let controls: Vec<_> = ftp.sessions().all().collect();
        for batch in controls.chunks(BATCH) {
            publish(&context, batch);
            yield_now().await;
            context.until_peers_keep_up().await;
        }
        next_audit = Instant::now() + AUDIT_PACER.pause_after(start.elapsed());
    }
}

/// Passes the changed sessions to the sender tasks at once, for a handover.
pub(in crate::sync) async fn flush(context: &Context) {
    find_changes(context);
    if context.translations.ftp.may_lack_transfers() {
        list(context).await;
    }
    publish_due(context, usize::MAX);
    // The lease does not stop a realserver's SYN to a client, which can have used up an expectation meanwhile.
    read_log(context);
    publish_due(context, usize::MAX);
}

/// The open sessions at a VIP of this director.
pub(in crate::sync) fn count_sessions(context: &Context, vip: VipId) -> u64 {
    let sessions = context.translations.ftp.sessions();
    context.settings.addresses(&[vip].into()).into_iter().map(|address| sessions.count(address)).sum()
}

/// Makes all sessions due, also the unchanged ones.
pub(in crate::sync) fn resend_all(context: &Context) {
    for address in served(context).into_keys() {
        context.translations.ftp.sessions().resend(address);
    }
}

fn find_changes(context: &Context) {
    let translations = &context.translations;
    let mut sessions = translations.ftp.sessions();
    sessions.set_served(served(context));
    if !sessions.is_empty() {
        // An expectation becomes a transfer, so the log is read last.
        for control in translations.log_failure(expectations::list()).unwrap_or_default().into_keys() {
            sessions.set_due(control);
        }
    }
    drop(sessions);
    read_log(context);
}

fn read_log(context: &Context) {
    let ftp = &context.translations.ftp;
    let mut log = ftp.log();
    let has_rule = context.inputs.borrow().sources.iter().any(|source| source.ftp);
    if !has_rule {
        log.socket = None;
    }
    let Some(socket) = &mut log.socket else {
        log.gaps += 1;
        if has_rule {
            log.open();
        }
        return;
    };
    let is_complete = socket.read(|transfer| {
        if context.addresses.contains(&transfer.control.service.ip()) {
            ftp.sessions().insert(transfer.control, Some(transfer.data));
        }
    });
    if !is_complete {
        log.gaps += 1;
    }
}

/// Only finds the sessions and transfers: the listed entries can be older than the entries that were sent meanwhile.
async fn list(context: &Context) {
    let ftp = &context.translations.ftp;
    let gaps = ftp.log().gaps;
    let has_gap = ftp.may_lack_transfers();
    let addresses = context.addresses.clone();
    let listed = spawn_blocking(move || transfer::list_ftp(&addresses)).await;
    let listed = listed.unwrap_or_else(|error| Err(error.into()));
    let Some(flows) = context.translations.log_failure(listed) else { return };
    for flow in &flows {
        ftp.notice(flow);
        // A whole transfer can have passed unnoticed, and has changed the offsets.
        if has_gap && flow.is_ftp_control() && !flow.is_closed {
            ftp.sessions().set_due(flow.key());
        }
    }
    ftp.log().closed_gaps = gaps;
}

/// Returns whether any session was due.
fn publish_due(context: &Context, limit: usize) -> bool {
    let due = context.translations.ftp.sessions().take_due(limit);
    if due.is_empty() {
        return false;
    }
    publish(context, &due);
    true
}

/// Looks these sessions up, and passes the changed ones to the sender tasks.
fn publish(context: &Context, controls: &[FlowKey]) {
    let mut sessions = context.translations.ftp.sessions();
    sessions.set_served(served(context));
    let keys: Vec<_> = controls.iter().map(|control| sessions.keys(*control)).collect();
    let Some(entries) = context.translations.log_failure(transfer::look_up(&keys.concat())) else { return };

    // The entries have the order of the keys, so each session takes as many entries as it has keys.
    let mut entries = entries.into_iter();
    let now = Instant::now();
    let mut flows = Vec::new();
    for (control, keys) in controls.iter().zip(keys) {
        let found = entries.by_ref().take(keys.len()).flatten();
        let movable = found.filter(|flow| flow.ftp.is_some() && flow.is_valid(&context.addresses));
        flows.extend(sessions.update(*control, movable.collect(), now));
    }
    if !flows.is_empty() {
        let _ = context.updates.send(Update::Translations(flows.into()));
    }
}
