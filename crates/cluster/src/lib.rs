//! Connects the failover core, which does no I/O, to the network, the disk and the kernel.
//!
//! ```text
//!             Command                    leases                 +--> lease filter (eBPF)
//!  director ----------> thread `cluster` ----> thread `takeover` --> addresses, ARP
//!           <----------    |       |
//!    ClusterReport,        |       +---------> thread `sync` <-- TCP --> other directors
//!    ClusterEvent          +-- UDP --> other nodes
//! ```
//!
//! The director builds `ClusterSettings` and controls the cluster through a `Handle`: it sends `Command`s, and receives `ClusterReport`s and
//! `ClusterEvent`s. These travel through queues, so that no health check, API request or log message can delay a heartbeat. A `Proposer`
//! changes the replicated document (the CIB), and `cib` validates documents and predicts their effects.
//!
//! # Threads
//!
//! - `cluster` (module `driver`) runs the core and exchanges heartbeats, with real-time priority.
//! - `takeover` adds, announces and removes the addresses of VIPs. A witness does not have this thread.
//! - `sync` exchanges IPVS connections, status summaries and alerts with the other directors, on the TCP streams of `peers`.
//!   It also answers encrypted calls, which is its only job on a witness.
//! - One thread per file in `storage` writes the Raft vote and the documents.
//!
//! # Heartbeats and failover
//!
//! 1. `links` reads a datagram, `failover::channel` verifies its signature, sender and sequence number, and `driver` passes it to the core.
//! 2. The heartbeats of a VIP's owner request a lease. Once a majority has granted it, `leases` writes the new expiry time into memory that
//!    the eBPF filter of `kernel::lease_filter` reads.
//! 3. If the owner falls silent, the designated coordinator (DC) places the VIP on another node. While that node waits for its lease,
//!    `takeover` probes by ARP whether a host still answers for the addresses. It then adds and announces them.
//!
//! In a planned move, `handovers` delays the release of the VIP until the next owner has its connections. In a pair with a tie-break,
//! `claims` carries the broadcasts that replace lost heartbeats.

mod batch;
pub mod cib;
mod claims;
mod driver;
#[cfg(any(test, feature = "test-util"))]
pub mod fake;
mod first_placements;
pub mod former;
mod handovers;
pub mod history;
mod key_check;
mod leases;
mod links;
mod lost_vips;
mod memory_lock;
mod names;
mod os;
pub mod peers;
mod proposer;
pub mod received_file;
mod relay;
mod report;
mod settings;
mod storage;
pub mod sync;
mod takeover;
mod unowned_vips;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use anyhow::{Context as _, anyhow};
use kernel::nat::Rules;
use support::events::Events;
use support::threads;
use support::watchdog::Watchdog;
use tokio::sync::{mpsc, watch};

pub use key_check::KeyState;
pub use leases::not_enforced_text;
pub use names::{Names, Tense};
pub use os::now;
pub use proposer::{EditError, Proposer};
pub use report::{Announced, ClusterEvent, ClusterReport, Command, StorageError};
pub use settings::{ClusterSettings, SettingsError};
pub use storage::rewrite_cib;
pub use storage::{stored_cib, stored_node};

use driver::Driver;
use os::Waker;
use sync::SyncThread;

/// The capacity of the command queue. The cluster thread empties it whenever it wakes, so a full queue means that it hangs or has ended.
///
/// The queues from threads without real-time priority are tokio's. With those of `std`, `try_recv` spins while a sender is interrupted in
/// the middle of a message, and keeps that sender from running until the kernel throttles real-time threads after 0.95 s.
const COMMAND_QUEUE: usize = 64;
/// The capacity of the cluster thread's event queue. Further events are dropped and counted.
const EVENT_QUEUE: usize = 1024;

/// Controls the cluster thread. Dropping it ends the thread, which first removes the addresses of all VIPs.
pub struct Handle {
    /// The cluster thread's command queue. `None` only while the handle is dropped, and in tests.
    commands: Option<Arc<mpsc::Sender<Command>>>,
    waker: Waker,
    /// The cluster thread's events for the log. Closed when the thread ends.
    pub events: mpsc::Receiver<ClusterEvent>,
    /// The cluster thread's latest report. Receivers are not woken if only heartbeat timestamps and counters have changed.
    pub report: watch::Receiver<Arc<ClusterReport>>,
    /// The names of nodes and VIPs.
    pub names: Names,
    /// Whether this node only votes, and never owns VIPs.
    pub witness: bool,
    /// The sync thread. It must outlive the cluster thread, which hands VIPs over until it exits.
    pub sync: SyncThread,
    /// `None` only in tests.
    sync_settings: Option<peers::Settings>,
    /// The file whose keys this witness uses in place of `authkeys`.
    received_keys: Option<PathBuf>,
    /// The number of datagrams with another key when a node last began or ceased to be heard.
    old_rejections: Arc<AtomicU64>,
    /// The cluster thread. The mutex is never locked: it only makes the handle `Sync`, which [`Driver`] is not.
    thread: Mutex<Option<Thread>>,
}

enum Thread {
    Prepared(Box<Driver>),
    Running(JoinHandle<anyhow::Result<()>>),
}

impl Handle {
    /// Prepares the cluster thread without starting it. Removes the addresses of VIPs from this machine, unless a lease of the previous
    /// process is still valid or the VIP is adopted from another program.
    pub fn prepare(
        settings: ClusterSettings,
        names: Names,
        directory: &Path,
        rules: Rules,
        events_log: Events,
        watchdog: Watchdog,
    ) -> anyhow::Result<Self> {
        let (commands, command_queue) = mpsc::channel(COMMAND_QUEUE);
        let (event_queue, events) = mpsc::channel(EVENT_QUEUE);
        let witness = settings.is_witness();
        let calls = peers::Calls::load(directory, &settings.sync);
        let ended_file = sync::EndedFile::new(directory);
        let snapshot_file = sync::SnapshotFile::new(directory);
        let sync = SyncThread::start(events_log, calls, ended_file, snapshot_file, watchdog.clone())
            .context("cannot start the thread that synchronises connections")?;
        let sync_settings = Some(settings.sync.clone());
        let received_keys = settings.received_keys.clone();
        let (driver, report) = Driver::prepare(
            settings,
            directory,
            command_queue,
            event_queue,
            rules,
            sync.vips.clone(),
            watchdog,
        )?;

        Ok(Self {
            commands: Some(Arc::new(commands)),
            waker: driver.waker.clone(),
            events,
            report,
            names,
            witness,
            sync,
            sync_settings,
            received_keys,
            old_rejections: Arc::default(),
            thread: Mutex::new(Some(Thread::Prepared(Box::new(driver)))),
        })
    }

    /// Starts the cluster thread. From now on, this node takes part in the cluster.
    pub fn start(&mut self) -> io::Result<()> {
        self.resume_sync();
        let state = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(Thread::Prepared(driver)) = state.take() {
            let thread = threads::spawn("cluster", move || driver.run())?;
            *state = Some(Thread::Running(thread));
        }
        Ok(())
    }

    /// Resumes connection synchronisation with the settings of the active configuration.
    pub fn resume_sync(&self) {
        self.sync.configure(self.sync_settings.clone());
    }

    /// Passes a reloaded configuration to the cluster and sync threads.
    pub fn configure(&mut self, names: Names, settings: ClusterSettings) {
        self.names = names;
        self.received_keys.clone_from(&settings.received_keys);
        self.sync_settings = Some(settings.sync.clone());
        self.resume_sync();
        self.send(Command::Reconfigure(Box::new(settings)));
    }

    /// Sends a command to the cluster thread. Logs an error if the thread has ended.
    pub fn send(&self, command: Command) {
        let is_queued = self.commands.as_ref().is_some_and(|commands| commands.try_send(command).is_ok());
        if is_queued {
            self.waker.wake();
        } else {
            tracing::error!("the cluster thread does not respond");
        }
    }

    #[must_use]
    pub fn proposer(&self) -> Proposer {
        Proposer {
            commands: self.commands.as_ref().map_or_default(Arc::downgrade),
            waker: self.waker.clone(),
            report: self.report.clone(),
        }
    }

    #[must_use]
    pub fn inquiry(&self) -> former::Inquiry {
        former::Inquiry { calls: self.sync.calls.clone(), proposer: self.proposer() }
    }

    /// The task that finds lost node keys.
    pub fn check_keys(&self) -> impl Future<Output = ()> + use<> {
        key_check::run(self.sync.calls.clone(), self.report.clone(), Arc::clone(&self.old_rejections))
    }

    pub fn key_state(&self) -> KeyState {
        let rejections = key_check::key_rejections(&self.report.borrow());
        let sees_other_key = rejections > self.old_rejections.load(Ordering::Relaxed);
        KeyState { lost: self.sync.calls.lost_keys(), received: self.received_keys.clone(), sees_other_key }
    }

    /// Why the cluster thread ended. Call it only after [`events`](Self::events) was closed, since it waits for the thread.
    pub fn failure(&mut self) -> anyhow::Error {
        let state = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner);
        match state.take() {
            Some(Thread::Running(thread)) => match thread.join() {
                Ok(Err(error)) => error,
                Ok(Ok(())) => anyhow!("it ended without an error"),
                Err(_) => anyhow!("it panicked"),
            },
            Some(Thread::Prepared(_)) | None => anyhow!("it was not started"),
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // Closing the command queue ends the thread.
        self.commands = None;
        self.waker.wake();
        let state = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(Thread::Running(thread)) = state.take()
            && let Ok(Err(error)) = thread.join()
        {
            tracing::error!(error = format!("{error:#}"), "the cluster thread failed");
        }
    }
}
