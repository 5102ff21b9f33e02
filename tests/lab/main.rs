//! Tests with real packets and a real kernel. They run in the guest, each in its own process: `./scripts/test NAME`.
//!
//! The guest uses the programs of this machine: iproute2, ipvsadm, nftables, nginx and tcpdump.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "all of it is tests, which may panic")]

mod background;
mod client;
mod director;
mod disk;
mod guarantee;
mod load;
mod mail_server;
mod network;
mod nginx;
mod realserver;
mod responder;
mod standalone_director;
mod topology;
mod wait;

mod cluster;
mod daemon;
mod dead_realservers;
mod discovery;
mod doctor;
mod drain;
mod drift;
mod forwarding;
mod fwmark;
mod host;
mod host_network;
mod idle;
mod ipvsadm;
mod maglev;
mod migration;
mod monitors;
mod no_ipvs;
mod persistence;
mod plan;
mod realserver_setup;
mod release;
mod reload;
mod restarts;
mod routed;
mod routed_vip;
mod schedulers;
mod self_test;
mod snat;
mod startup_errors;
mod surroundings;
mod sync;
mod systemd;
mod timeouts;
mod udp;
mod unprivileged;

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
