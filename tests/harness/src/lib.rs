//! What packet tests and benchmarks are made of: networks of namespaces, directors, servers, clients and faults.

#![expect(
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::new_without_default,
    clippy::return_self_not_must_use,
    reason = "only tests and benchmarks use this crate, and a panic fails them"
)]

mod apply;
pub mod arp_watcher;
pub mod background;
pub mod client;
pub mod clock;
pub mod director;
pub mod disk;
pub mod firewall;
pub mod flood;
pub mod limit;
pub mod mail_server;
pub mod members;
pub mod modules;
pub mod name_server;
pub mod network;
pub mod nginx;
mod protocol;
pub mod realserver;
pub mod remote_host;
pub mod responder;
pub mod shared_host;
pub mod slow_disk;
pub mod standalone_director;
pub mod tcpdump;
pub mod threads;
pub mod three_directors;
pub mod tokens;
pub mod topology;
pub mod unprivileged;
pub mod wait;

use std::{env, fs::File, io::Write, sync::OnceLock};

use tokio::runtime::{Builder, Runtime};

/// How often a test repeats something that fails rarely: `long` times with `scripts/test --long`.
pub fn repetitions(usual: usize, long: usize) -> usize {
    if is_long_run() { long } else { usual }
}

/// Whether this is `scripts/test --long`.
pub fn is_long_run() -> bool {
    env::var_os("LVSD_LONG_TESTS").is_some_and(|value| !value.is_empty())
}

/// Prints lines that `scripts/guest/tests` passes on to the summary of the run, also if the test succeeds.
pub fn add_to_summary(lines: &str) {
    print!("{lines}");
    if let Some(path) = env::var_os("LVSD_LAB_NOTES") {
        let mut file = File::options().append(true).open(path).expect("the file exists");
        file.write_all(lines.as_bytes()).expect("the file is writable");
    }
}

/// The runtime of all servers and clients in this process. One thread is enough for all network namespaces, since a socket stays in
/// the namespace in which it was opened.
pub fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        runtime.expect("a runtime")
    })
}
