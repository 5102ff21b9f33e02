//! Runs the tests of changed paths in the thread `doctor`, and keeps their verdicts.

use std::collections::BTreeMap;
use std::sync::Arc;

use ipvs::Family;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::doctor::{PathTest, PathVerdict, test_paths};
use crate::kernel::KernelState;
use crate::realservers::health::Key;
use crate::support::threads;

/// A test is repeated when other realservers get the clients.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TestId {
    pub(super) family: Option<Family>,
    pub(super) realservers: Vec<Key>,
}

/// Dropping this value ends the running tests.
#[derive(Default)]
pub(super) struct PathTests {
    waiting: Vec<(TestId, PathTest)>,
    running: Option<oneshot::Receiver<Vec<(TestId, PathVerdict)>>>,
    verdicts: BTreeMap<TestId, PathVerdict>,
}

impl PathTests {
    pub(super) fn receive_verdicts(&mut self) {
        let Some(running) = &mut self.running else { return };
        match running.try_recv() {
            Ok(verdicts) => self.verdicts.extend(verdicts),
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Closed) => {}
        }
        self.running = None;
    }

    pub(super) fn verdict(&self, id: &TestId) -> Option<PathVerdict> {
        self.verdicts.get(id).copied()
    }

    /// Does nothing while tests run. Each look at the first checks requests the missing verdicts again.
    pub(super) fn request(&mut self, id: TestId, test: PathTest) {
        if self.running.is_none() {
            self.waiting.push((id, test));
        }
    }

    pub(super) fn start_requested(&mut self, kernel: Arc<KernelState>) {
        if self.waiting.is_empty() {
            return;
        }
        let tests = std::mem::take(&mut self.waiting);
        let (mut sender, receiver) = oneshot::channel();
        self.running = Some(receiver);
        // If the thread cannot start, the channel closes, and the next look tries again.
        let _ = threads::spawn("doctor", move || {
            let Ok(runtime) = threads::runtime() else { return };
            runtime.block_on(async {
                tokio::select! {
                    verdicts = test_paths(tests, &kernel) => drop(sender.send(verdicts)),
                    () = sender.closed() => {}
                }
            });
        });
    }
}
