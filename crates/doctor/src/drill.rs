//! A test client that runs on a director, and measures the outage and the lost connections while a VIP moves.
//!
//! An ordinary socket would not take the clients' path: the director's own IPVS would send its packets straight to a realserver. So the
//! drill has a minimal TCP implementation, and sends raw frames to the MAC address that last announced the VIP.
//!
//! `Drill` drives the TCP state in `doctor::client` and the packet sockets in `wire` from a timer, on the calling thread, and returns
//! `Losses`. `forecast` predicts losses from the configuration before the VIP is moved.

pub mod forecast;
mod wire;

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use config::Interface;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::client::Client;
use wire::Wire;

pub use super::client::Losses;

/// The time between two probe packets of a failover drill, and so the resolution of the measured outage.
const TICK: Duration = Duration::from_millis(2);
/// The minimum time for which a failover drill keeps measuring after the VIP has moved.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The time in which the kernel forwards an injected frame. It only queues the frame at first, and drops it if `Wire` has restored
/// `accept_local` meanwhile.
const LINGER: Duration = Duration::from_millis(100);
/// An arbitrary sequence number, by which `Wire` selects the replies. All drills use the same, so that a drill also gets the replies for a
/// connection that an earlier drill has left open.
const SEQUENCE: u32 = 0x6c76_7364;

/// The service that the test client of a failover drill connects to.
pub struct Target {
    /// An address of the VIP, with the port of a TCP service.
    pub server: SocketAddr,
    pub interface: Interface,
    /// Whether this director owns the VIP at the start of the failover drill.
    pub is_owner: bool,
    /// The addresses of all VIPs, which the test client must not use as its source address.
    pub vips: Vec<IpAddr>,
}

pub struct Drill {
    client: Client,
    wire: Wire,
    ticks: Interval,
}

impl Drill {
    /// Starts the test client and measures a baseline. Fails if any connection is lost even without moving the VIP.
    pub async fn start(target: &Target) -> anyhow::Result<Self> {
        let wire = Wire::open(target, SEQUENCE)?;
        let server = target.server;
        let client = Client::new(SEQUENCE, Instant::now());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut drill = Self { client, wire, ticks };
        let losses = drill.settle().await?;
        let Losses { open, open_lost, new, new_lost, .. } = losses;
        if losses.is_any() {
            let lost = open_lost + new_lost;
            let all = open + new;
            let source = drill.wire.source();
            bail!(
                "{lost} of {all} connections from {source} to {server} fail even without a move; `lvsd doctor` tests each realserver, and \
                 the firewalls must accept this source"
            );
        }
        Ok(drill)
    }

    /// Sends test traffic during `action`, such as a VIP move, and afterwards until each connection has answered or is lost. The action
    /// always runs to its end.
    pub async fn measure<T>(&mut self, action: impl Future<Output = T>) -> anyhow::Result<(T, Losses)> {
        let mut action = pin!(action);
        let result = loop {
            tokio::select! {
                result = &mut action => break result,
                _ = self.ticks.tick() => if let Err(error) = self.step() {
                    action.await;
                    return Err(error);
                },
            }
        };
        Ok((result, self.settle().await?))
    }

    /// Completes the last handshakes, because a stateful firewall drops the packets that would end a half-open connection in IPVS.
    pub async fn finish(mut self) {
        let deadline = Instant::now() + AFTERMATH;
        while self.client.is_connecting() && Instant::now() < deadline {
            if self.exchange(Instant::now()).is_err() {
                break;
            }
            self.ticks.tick().await;
        }
    }

    /// Runs the test client until each connection has answered or is lost, and returns the losses since the last call.
    async fn settle(&mut self) -> anyhow::Result<Losses> {
        self.client.verify_from(Instant::now() + AFTERMATH);
        loop {
            self.ticks.tick().await;
            self.step()?;
            if let Some(losses) = self.client.take_losses(Instant::now()) {
                // Send the queued TCP resets now, before the next VIP move interrupts traffic.
                self.flush()?;
                return Ok(losses);
            }
        }
    }

    fn step(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        if self.client.wants_connection(now) {
            self.client.connect(now, self.wire.reserve_port()?);
        }
        self.exchange(now)
    }

    fn exchange(&mut self, now: Instant) -> anyhow::Result<()> {
        for answer in self.wire.receive(now)? {
            self.client.receive(now, answer);
        }
        self.client.tick(now);
        self.flush()
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        self.client.take_segments().into_iter().try_for_each(|segment| self.wire.send(segment))
    }
}

impl Drop for Drill {
    fn drop(&mut self) {
        self.client.close_all();
        // If the resets cannot be sent, the servers time the connections out.
        let _ = self.flush();
        sleep(LINGER);
        self.client.repeat_resets();
        let _ = self.flush();
        sleep(LINGER);
    }
}
