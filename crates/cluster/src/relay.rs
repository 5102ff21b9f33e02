//! Keeps the cluster thread away from the locks of threads without real-time priority.
//!
//! A sender of a `watch` channel waits for all readers, and waking a task takes a lock of its runtime. On a busy machine, the holder of such
//! a lock can lose its processor for longer than a heartbeat may be late. The thread `relay` therefore sends for the cluster thread, in the
//! same order. It has the same priority, so the queue between the two causes no such wait.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::task::{Context, Poll, Waker};

use support::threads;
use support::watchdog::{Component, IDLE_REPORT_INTERVAL, Watchdog};
use tokio::sync::mpsc::error::TryRecvError;

use super::os;

type Delivery = Box<dyn FnOnce() + Send>;

/// Clones share the thread, which ends after the last clone and the last delivery.
#[derive(Clone)]
pub(super) struct Relay(Sender<Delivery>);

impl Relay {
    pub(super) fn start(watchdog: Watchdog) -> io::Result<Self> {
        let (queue, deliveries) = mpsc::channel::<Delivery>();
        threads::spawn("relay", move || {
            // The cluster thread reports a missing permission.
            let _ = os::raise_priority();
            loop {
                watchdog.report(Component::Relay);
                match deliveries.recv_timeout(IDLE_REPORT_INTERVAL) {
                    Ok(deliver) => {
                        watchdog.report(Component::Relay);
                        deliver();
                    }
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => break,
                }
            }
            watchdog.end(Component::Relay);
        })?;
        Ok(Self(queue))
    }

    pub(super) fn post(&self, deliver: impl FnOnce() + Send + 'static) {
        // The thread runs as long as its queue exists.
        let _ = self.0.send(Box::new(deliver));
    }

    /// Waits until all earlier deliveries are made.
    pub(super) fn flush(&self) {
        let (done, is_done) = mpsc::channel::<()>();
        self.post(move || drop(done));
        let _ = is_done.recv();
    }
}

/// Like `try_recv` of Tokio's queues, which however waits for a sender that was interrupted in the middle of a message. `poll_recv` is
/// the function of that name. The sender must wake the cluster thread afterwards.
pub(super) fn try_receive<T>(
    poll_recv: impl FnOnce(&mut Context<'_>) -> Poll<Option<T>>,
) -> Result<T, TryRecvError> {
    match poll_recv(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(message) => message.ok_or(TryRecvError::Disconnected),
        Poll::Pending => Err(TryRecvError::Empty),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    #[test]
    fn a_reader_that_holds_a_report_delays_only_the_delivery() {
        let relay = Relay::start(Watchdog::default()).unwrap();
        let (sender, reports) = watch::channel(Vec::new());
        let held = reports.borrow();
        for number in 1..=3 {
            let sender = sender.clone();
            relay.post(move || sender.send_modify(|numbers| numbers.push(number)));
        }
        assert!(held.is_empty());
        drop(held);
        relay.flush();
        assert_eq!(*reports.borrow(), [1, 2, 3]);
    }
}
