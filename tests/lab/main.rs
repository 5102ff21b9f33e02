//! Tests with real packets and a real kernel. They run in the guest, each in its own process: `./scripts/test NAME`.
//!
//! The guest uses the programs of this machine: iproute2, ipvsadm, nftables, nginx and tcpdump.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "all of it is tests, which may panic")]

mod harness;

mod alert;
mod campaign;
mod cli;
mod cluster;
mod director;
mod doctor;
mod forwarding;
mod realservers;
mod reconcile;
mod status;

use std::{env, sync::OnceLock};

use tokio::runtime::{Builder, Runtime};

/// How often a test repeats something that fails rarely: `long` times with `scripts/test --long`.
fn repetitions(usual: usize, long: usize) -> usize {
    if is_long_run() { long } else { usual }
}

/// Whether this is `scripts/test --long`.
fn is_long_run() -> bool {
    env::var_os("LVSD_LONG_TESTS").is_some_and(|value| !value.is_empty())
}

/// The runtime of all servers in this process. One thread is enough for all network namespaces, since a socket stays in
/// the namespace in which it was opened.
fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        runtime.expect("a runtime")
    })
}
