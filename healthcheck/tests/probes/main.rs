//! Every type of check, against servers that respond correctly and against others.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "all of it is tests, which may panic")]

mod agent;
mod closing;
mod databases;
mod dns;
mod exchange;
mod grpc;
mod hostile;
mod http;
mod idle;
mod ping;
mod process;
mod server;
mod smtp;
mod tcp;
mod tls;
mod udp;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::time::Duration;

use healthcheck::{
    Check, CheckContext, CheckId, CheckTiming, Code, Expected, Monitor, Origin, Outcome, Prober,
};
use tokio::sync::mpsc;

/// The timeout of a check that ends before it.
const LONG: Duration = Duration::from_secs(60);

/// The timeout of a check that reaches it.
const SHORT: Duration = Duration::from_millis(700);

fn monitor(check: Check, timeout: Duration) -> Monitor {
    let once = NonZeroU32::MIN;
    Monitor {
        check,
        address: None,
        port: None,
        origin: Origin::default(),
        timeout,
        pace: CheckTiming {
            interval: LONG,
            fast_interval: LONG,
            down_interval: LONG,
            rise: once,
            fall: once,
        },
    }
}

/// Runs a check, with a short timeout if it is expected to reach that.
async fn check(address: SocketAddr, check: Check, expected: Code) -> Outcome {
    let times_out = matches!(expected, Code::L4Timeout | Code::L6Timeout | Code::L7Timeout);
    let outcome = probe(address, &monitor(check, if times_out { SHORT } else { LONG })).await;
    // Less than if each step had a timeout of its own, but enough for a slow machine.
    assert!(outcome.took < LONG / 2, "{outcome:?}");
    outcome
}

async fn probe(address: SocketAddr, monitor: &Monitor) -> Outcome {
    probe_with(&Prober::new(8), address, monitor).await
}

/// Runs a check that holds no connection.
async fn probe_with(prober: &Prober, address: SocketAddr, monitor: &Monitor) -> Outcome {
    let (reports, mut received) = mpsc::channel(1);
    let outcome = prober.check(address, monitor, CheckContext::new(CheckId::default(), reports)).await;
    assert!(received.try_recv().is_err(), "it held a connection");
    outcome
}

/// An address that refuses connections.
fn closed_port() -> SocketAddr {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn contains(text: &str) -> Expected {
    Expected::Contains(text.into())
}
