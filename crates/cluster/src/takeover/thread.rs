//! Runs a [`Takeover`] in its own thread, since the kernel can delay changes of addresses for seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread::JoinHandle;

use anyhow::{Context, anyhow};
use failover::{Evidence, Network, NodeId, VipFault, VipId};
use kernel::lease_filter::Lease;
use kernel::neighbour::gateway::GatewayPath;
use support::format::error_text;
use support::threads;
use support::watchdog::{Component, IDLE_REPORT_INTERVAL, Watchdog};

use super::super::os::{self, Timer, Waker, now};
use super::super::report::{Announced, ClusterEvent};
use super::Takeover;
use super::addresses::Outcome;
use super::neighbours::link_probe::Claiming;
use crate::settings::TakeoverConfig;

/// The takeover thread and its queues. Dropping this removes the VIP addresses and ends the thread.
#[derive(Debug)]
pub(crate) struct TakeoverThread {
    /// The takeover thread's command queue. `None` only during `drop`.
    commands: Option<Sender<Command>>,
    waker: Waker,
    replies: Receiver<Reply>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
    /// The number of commands sent to the takeover thread so far.
    sent: u64,
    /// The sequence number of the last takeover command for each VIP.
    last_commands: BTreeMap<VipId, u64>,
}

/// A command to the takeover thread; see the methods of [`Takeover`].
#[derive(Debug)]
pub(crate) enum Command {
    Configure(Box<TakeoverConfig>),
    Acquire {
        vip: VipId,
        released: bool,
        lease: Lease,
    },
    Release(VipId),
    /// Names the VIPs whose addresses stay when the thread ends.
    KeepAtExit(BTreeSet<VipId>),
    Probe(VipId),
    AnnounceAll,
    SetElsewhere(BTreeSet<VipId>),
    SetUnheard(BTreeMap<IpAddr, NodeId>),
    SetClaiming(Option<Claiming>),
    /// What the other directors report about the networks of the VIPs.
    SetPeerEvidence(BTreeSet<(VipId, Evidence)>),
}

#[derive(Debug)]
pub(crate) enum Reply {
    /// The result of acquiring or releasing a VIP, with the number of commands processed by then, which identifies outdated results.
    Outcome(Outcome, u64),
    /// The thread begins to acquire a VIP.
    Begun,
    Event(ClusterEvent),
    Status(Box<Status>),
}

/// The state of the takeover thread, sent to the cluster thread whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// The VIPs that this node cannot acquire.
    pub(crate) faults: Vec<(VipId, VipFault)>,
    /// The addresses of leased VIPs that the kernel has refused.
    pub(crate) refused: Vec<(VipId, IpAddr)>,
    /// The VIPs whose IPv6 addresses the kernel would refuse.
    pub(crate) without_ipv6: BTreeSet<VipId>,
    pub(crate) announced: Vec<(VipId, Announced)>,
    /// The acquired VIPs whose leases the kernel enforces.
    pub(crate) enforced: Vec<VipId>,
    /// Why the kernel does not enforce a lease.
    pub(crate) enforcement_error: Option<String>,
    /// Whether hosts answer on the interface of each VIP.
    pub(crate) networks: Vec<(VipId, (Network, Evidence))>,
    /// The fallbacks of routed VIPs whose network this node has lost.
    pub(crate) unreachable_fallbacks: BTreeSet<IpAddr>,
    /// Whether an interface has gained a carrier, but no host has answered ARP on it yet.
    pub(crate) has_untested_link: bool,
    pub(crate) claim_path: Option<GatewayPath>,
}

impl TakeoverThread {
    /// Starts the takeover thread, which wakes `cluster_waker` after each reply.
    pub(crate) fn start(
        takeover: Takeover,
        cluster_waker: Waker,
        watchdog: Watchdog,
    ) -> anyhow::Result<Self> {
        let (commands, command_queue) = mpsc::channel();
        let (reply_queue, replies) = mpsc::channel();
        let waker = Waker::new().context("cannot create an eventfd")?;
        let worker = Worker {
            takeover,
            commands: command_queue,
            waker: waker.clone(),
            timer: Timer::new().context("cannot create a timer")?,
            replies: reply_queue,
            cluster_waker,
            watchdog,
            processed: 0,
            status: Status::default(),
            error: None,
            staying: BTreeSet::new(),
        };
        let thread = threads::spawn("takeover", move || worker.run())?;
        Ok(Self {
            commands: Some(commands),
            waker,
            replies,
            thread: Some(thread),
            sent: 0,
            last_commands: BTreeMap::new(),
        })
    }

    pub(crate) fn send(&mut self, command: Command) {
        self.sent += 1;
        if let Command::Acquire { vip, .. } | Command::Release(vip) = command {
            self.last_commands.insert(vip, self.sent);
        }
        // Ignore a failed send: if the takeover thread has ended, `poll` returns the reason.
        if let Some(commands) = &self.commands {
            let _ = commands.send(command);
        }
        self.waker.wake();
    }

    /// Whether a command for the VIP was sent after the `processed` commands that led to this outcome.
    fn is_outdated(&self, outcome: Outcome, processed: u64) -> bool {
        self.last_commands.get(&outcome.vip()).is_some_and(|last| *last > processed)
    }

    /// Returns the takeover thread's next reply, if there is one. Skips outcomes for VIPs that have a later command. Fails if the thread
    /// has ended.
    pub(crate) fn poll(&mut self) -> anyhow::Result<Option<Reply>> {
        loop {
            match self.replies.try_recv() {
                Ok(Reply::Outcome(outcome, processed)) if self.is_outdated(outcome, processed) => {}
                Ok(reply) => return Ok(Some(reply)),
                Err(TryRecvError::Empty) => return Ok(None),
                Err(TryRecvError::Disconnected) => {
                    return match self.thread.take().map(JoinHandle::join) {
                        Some(Ok(Err(error))) => Err(error),
                        _ => Err(anyhow!("the thread that adds addresses panicked")),
                    };
                }
            }
        }
    }
}

impl Drop for TakeoverThread {
    fn drop(&mut self) {
        self.commands = None;
        self.waker.wake();
        // Ignore the takeover thread's result: `poll` has already returned any error that still matters.
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Worker {
    takeover: Takeover,
    commands: Receiver<Command>,
    waker: Waker,
    timer: Timer,
    replies: Sender<Reply>,
    cluster_waker: Waker,
    watchdog: Watchdog,
    /// The number of commands that the takeover thread has processed so far.
    processed: u64,
    status: Status,
    /// Why the kernel's interfaces and their addresses cannot be read.
    error: Option<String>,
    staying: BTreeSet<VipId>,
}

impl Worker {
    /// Runs the takeover thread until its command queue is closed, or until the thread cannot wait for events any more.
    fn run(mut self) -> anyhow::Result<()> {
        // The cluster thread already reports a lack of permission for real-time priority.
        let _ = os::raise_priority();
        let result = loop {
            self.watchdog.report(Component::Takeover);
            if self.process_commands().is_break() {
                break Ok(());
            }
            self.update();
            self.reply();
            if let Err(error) = self.wait() {
                break Err(error);
            }
        };
        self.takeover.clear(std::mem::take(&mut self.staying));
        self.watchdog.end(Component::Takeover);
        result
    }

    /// Handles all queued commands. Breaks once the command queue is closed.
    fn process_commands(&mut self) -> ControlFlow<()> {
        loop {
            match self.commands.try_recv() {
                Ok(Command::Configure(config)) => self.takeover.configure(&config),
                Ok(Command::Acquire { vip, released, lease }) => {
                    // This wakes nobody: the core needs the reply only once its time for the takeover is nearly over.
                    let _ = self.replies.send(Reply::Begun);
                    self.takeover.acquire(vip, now(), released, lease);
                }
                Ok(Command::KeepAtExit(vips)) => self.staying = vips,
                Ok(Command::Release(vip)) => self.takeover.release(vip, now()),
                Ok(Command::Probe(vip)) => self.takeover.probe(vip, now()),
                Ok(Command::AnnounceAll) => self.takeover.addresses.announce(None, now()),
                Ok(Command::SetElsewhere(vips)) => self.takeover.addresses.set_elsewhere(vips),
                Ok(Command::SetUnheard(links)) => self.takeover.set_unheard(links),
                Ok(Command::SetClaiming(claiming)) => {
                    self.takeover.neighbours.link_probes.set_claiming(claiming)
                }
                Ok(Command::SetPeerEvidence(evidence)) => self.takeover.set_peer_evidence(&evidence, now()),
                Err(TryRecvError::Empty) => return ControlFlow::Continue(()),
                Err(TryRecvError::Disconnected) => return ControlFlow::Break(()),
            }
            self.processed += 1;
            self.watchdog.report(Component::Takeover);
            self.reply();
        }
    }

    /// Runs `Takeover::update`. Reports once if addresses or links cannot be read.
    fn update(&mut self) {
        let error = self.takeover.update(now()).err().map(|error| error_text(&error));
        if let Some(error) = &error
            && self.error.as_ref() != Some(error)
        {
            let _ = self.replies.send(Reply::Event(ClusterEvent::InterfaceError(error.clone())));
        }
        self.error = error;
    }

    fn reply(&mut self) {
        let outcomes = self.takeover.take_outcomes().into_iter();
        let outcomes = outcomes.map(|outcome| Reply::Outcome(outcome, self.processed));
        let events = self.takeover.take_events().into_iter().map(Reply::Event);
        let mut replies: Vec<Reply> = outcomes.chain(events).collect();
        let status = self.takeover.status();
        if status != self.status {
            self.status.clone_from(&status);
            replies.push(Reply::Status(Box::new(status)));
        }

        if replies.is_empty() {
            return;
        }
        for reply in replies {
            // Nobody needs the reply if the cluster thread has ended.
            let _ = self.replies.send(reply);
        }
        self.cluster_waker.wake();
    }

    fn wait(&mut self) -> anyhow::Result<()> {
        let next_report = now() + IDLE_REPORT_INTERVAL;
        let timeout = self.takeover.poll_timeout().map_or(next_report, |at| at.min(next_report));
        self.timer.set(timeout).context("cannot set a timer")?;
        let waker_and_timer: [&dyn AsFd; 2] = [&self.waker, &self.timer];
        let fds: Vec<_> = waker_and_timer.into_iter().chain(self.takeover.fds()).collect();
        let readable = os::poll(&fds).context("cannot wait for changes of addresses")?;
        let is_woken = readable.first() == Some(&true);
        if is_woken {
            self.waker.reset();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use failover::BootTime;

    use super::*;
    use crate::takeover::interfaces::fake::lease;

    #[test]
    fn an_outcome_from_before_the_last_command_for_its_vip_is_skipped() {
        let (commands, _command_queue) = mpsc::channel();
        let (reply_queue, replies) = mpsc::channel();
        let mut thread = TakeoverThread {
            commands: Some(commands),
            waker: Waker::new().unwrap(),
            replies,
            thread: None,
            sent: 0,
            last_commands: BTreeMap::new(),
        };
        let vips = [1, 2].map(VipId::from_bits);
        thread.send(Command::Release(vips[0]));
        thread.send(Command::Release(vips[1]));
        thread.send(Command::Acquire { vip: vips[0], released: true, lease: lease(BootTime::MAX) });
        thread.send(Command::Release(vips[0]));
        thread.send(Command::AnnounceAll);
        let released = [(vips[0], 1), (vips[1], 2), (vips[0], 3), (vips[0], 4)];
        for (vip, processed) in released {
            reply_queue.send(Reply::Outcome(Outcome::Released(vip), processed)).unwrap();
        }
        let polled = std::iter::from_fn(|| thread.poll().unwrap());
        let polled = polled.map(|reply| match reply {
            Reply::Outcome(outcome, processed) => (outcome.vip(), processed),
            _ => unreachable!("only outcomes were sent"),
        });
        assert_eq!(polled.collect::<Vec<_>>(), [(vips[1], 2), (vips[0], 4)]);
    }
}
