//! Starts the daemon's threads and their runtimes.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use tokio::runtime::{Builder, Runtime};

/// Starts a thread with the name that `ps -L` and panic messages show. `ARCHITECTURE.md` lists the threads.
pub fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    thread::Builder::new().name(name.into()).spawn(run)
}

/// Starts a thread that runs a future. At the end it abandons the runtime's blocking threads, which may be stuck on a disk or in DNS.
pub fn spawn_runtime<T: Send + 'static>(
    name: &str,
    runtime: Runtime,
    run: impl Future<Output = T> + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    spawn(name, move || {
        let result = runtime.block_on(run);
        runtime.shutdown_background();
        result
    })
}

/// Creates a single-threaded Tokio runtime.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Locks a mutex although another thread has panicked with it, so that the director can still hand over its VIPs before it exits.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
