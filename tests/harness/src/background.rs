//! Threads that run until a test stops them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// A thread that ends when it is stopped or dropped.
pub struct BackgroundThread<T> {
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> BackgroundThread<T> {
    /// Starts a thread, which must return soon after its flag has been set.
    pub fn start(work: impl FnOnce(&AtomicBool) -> T + Send + 'static) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&stopped);
        Self { stopped, thread: Some(thread::spawn(move || work(&flag))) }
    }

    /// Stops the thread and returns its result.
    pub fn stop(mut self) -> T {
        self.stopped.store(true, Ordering::Relaxed);
        self.thread.take().expect("it is stopped only once").join().expect("the thread does not panic")
    }
}

impl<T> Drop for BackgroundThread<T> {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
    }
}
