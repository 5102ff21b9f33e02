//! The cost of a flow on an owner with two peers, at 1,000 new flows per second, with the daemon's periodic and delayed work.
//!
//! The measurement ends before the entries of IPVS expire.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use common::Outcome;
use common::process::total_processor_time;

use crate::Line;
use crate::directors::{Directors, kernel_threads, service};
use crate::events::Subscriber;
use crate::packets::HANDSHAKE;
use crate::wire::{DIRECTOR, Forward, Frames, OTHER_HOST, PORT, Segment};

/// A handshake, a request, its answer, and the client's close.
const SHORT_CONNECTION: [Segment; 8] = [
    Segment::Syn,
    Segment::SynAck,
    Segment::ClientAck,
    Segment::ClientAck,
    Segment::ServerAck,
    Segment::ClientFin,
    Segment::ServerFin,
    Segment::LastAck,
];
/// The flows of one batch. The first batch is not measured, and stays established.
const BATCH: u16 = 100;
const BATCHES: u16 = 200;
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How long the daemon is measured before the first flow and after the last one. Its audits and repairs pause for 10 s.
const IDLE: Duration = Duration::from_secs(12);

pub(crate) fn new_flow() -> Outcome<Vec<Line>> {
    let traffic = Traffic { forward: Forward::Direct, closes: false, has_subscriber: false };
    traffic.compare("new flow on the owner, with periodic work")
}

pub(crate) fn short_connection() -> Outcome<Vec<Line>> {
    let traffic = Traffic { forward: Forward::SourceNatFromVip, closes: true, has_subscriber: false };
    traffic.compare("short connection with source_nat")
}

pub(crate) fn short_connection_with_events() -> Outcome<Vec<Line>> {
    let traffic = Traffic { forward: Forward::SourceNatFromVip, closes: true, has_subscriber: true };
    traffic.compare("short connection with conntrack's events")
}

#[derive(Clone, Copy)]
struct Traffic {
    forward: Forward,
    closes: bool,
    has_subscriber: bool,
}

/// The processor time for each flow.
struct Cost {
    total: Duration,
    /// Without the work that the director does in the same time without new flows.
    added: Duration,
}

impl Traffic {
    fn compare(self, work: &'static str) -> Outcome<Vec<Line>> {
        let bare = Directors::bare(3, self.forward);
        let dropped: Vec<_> = (0..10).flat_map(|batch| self.frames(batch, OTHER_HOST)).collect();
        let sending = bare.wire().send(&dropped)? / u32::try_from(dropped.len())?;
        let theirs = self.cost(&bare, sending)?;
        drop(bare);
        let ours = self.cost(&Directors::lvsd(3, &service(PORT, self.forward))?, sending)?;
        Ok(vec![
            Line::new(work, ours.total, theirs.total),
            Line::new("the same without the work of an idle owner", ours.added, theirs.added),
        ])
    }

    fn frames(self, batch: u16, receiver: Ipv4Addr) -> Vec<Frames> {
        let segments: &[Segment] = if self.closes { &SHORT_CONNECTION } else { &HANDSHAKE };
        (0..BATCH).map(|flow| self.forward.frames(batch * BATCH + flow, segments, receiver)).collect()
    }

    /// `sending` is the sender's own time for a flow, which is subtracted.
    fn cost(self, directors: &Directors, sending: Duration) -> Outcome<Cost> {
        let lasting = Self { closes: false, ..self };
        directors.wire().send(&lasting.frames(0, DIRECTOR))?;
        directors.until_established(BATCH);
        let mut processes = kernel_threads()?;
        processes.extend(directors.daemon());

        let before_idle = total_processor_time(&processes)?;
        sleep(IDLE);
        let before = total_processor_time(&processes)?;
        let begin = Instant::now();
        let forwarding = self.send(directors)?;
        sleep(IDLE);
        let work = forwarding + total_processor_time(&processes)?.saturating_sub(before);
        let idle = before.saturating_sub(before_idle).mul_f64(begin.elapsed().div_duration_f64(IDLE));

        let flows = BATCH * BATCHES;
        directors.until_established(if self.closes { BATCH } else { BATCH + flows });
        directors.wire().verify(self.forward, 0)?;
        let total = (work / u32::from(flows)).saturating_sub(sending);
        Ok(Cost { total, added: total.saturating_sub(idle / u32::from(flows)) })
    }

    /// Returns the processor time of the sender and the subscriber.
    fn send(self, directors: &Directors) -> Outcome<Duration> {
        let wire = directors.wire();
        let mut subscriber = self.has_subscriber.then(|| Subscriber::open(directors.owner())).transpose()?;
        let mut expected = wire.received()?;
        let mut work = Duration::ZERO;
        for batch in 1..=BATCHES {
            let begin = Instant::now();
            let frames = self.frames(batch, DIRECTOR);
            expected += u32::try_from(frames.iter().flatten().count())?;
            work += wire.send(&frames)?;
            if let Some(subscriber) = &mut subscriber {
                work += subscriber.drain()?;
            }
            sleep(BATCH_INTERVAL.saturating_sub(begin.elapsed()));
        }
        match expected.saturating_sub(wire.received()?) {
            0 => Ok(work),
            missing => Err(format!("{missing} packets were not forwarded").into()),
        }
    }
}
