//! Serves the status page of lvsd. All realservers are up, and their connections change every second.

use std::sync::Arc;
use std::time::Duration;

use common::Outcome;
use jiff::Timestamp;
use lvsd::api::{self, StatusApi};
use lvsd::config::Config;
use lvsd::status::summary::Traffic;
use lvsd::status::{
    Check, ForwardingMethod, Histogram, Protocol, Realserver, RealserverState, ReasonKind, RowFigures,
    Service, ServiceState, Status,
};
use lvsd::support::events::Events;
use lvsd::support::watchdog::Watchdog;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::{REALSERVERS, SERVICES};

pub(crate) fn run(port: u16) -> Outcome<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind(("127.0.0.1", port)).await?;
        let (director, status) = watch::channel(Arc::new(new_status(1)));
        let api = StatusApi::new(status, Events::default(), Watchdog::default());
        tokio::spawn(async move {
            for snapshot in 2..=u64::MAX {
                tokio::time::sleep(Duration::from_secs(1)).await;
                director.send_replace(Arc::new(new_status(snapshot)));
            }
        });
        tokio::spawn(api.clone().record_history("history".into(), std::future::pending()));
        api::serve_status(listener, api::Access::default(), api, std::future::pending()).await;
        Ok(())
    })
}

fn new_status(snapshot: u64) -> Status {
    let now = Timestamp::now();
    let config = Config::default();
    let services = (0..SERVICES).map(|number| service(number, snapshot)).collect();
    Status { snapshot, services, ..Status::empty("director".to_owned(), &config, now) }
}

fn service(number: usize, snapshot: u64) -> Service {
    let since = Timestamp::UNIX_EPOCH;
    let realserver = |index| Realserver {
        overrides: Vec::new(),
        path: None,
        name: format!("realserver-{number}-{index}").into(),
        address: ([192, 0, 2, 1], 80).into(),
        forward: ForwardingMethod::DirectRouting,
        state: RealserverState::Up,
        reason: "its checks pass".into(),
        reason_kind: ReasonKind::ChecksPass,
        since,
        weight: 1,
        effective_weight: 1,
        in_kernel: true,
        in_file: true,
        other_role: false,
        active: u32::try_from(snapshot % 1000).unwrap_or_default(),
        inactive: 10,
        active_everywhere: u32::try_from(snapshot % 1000).unwrap_or_default(),
        inactive_everywhere: 10,
        figures: RowFigures::default(),
        source_ports_used: None,
        persistence: None,
        connections_total: snapshot,
        check: Some(Box::new(Check {
            code: "L7OK".to_owned(),
            detail: "200 OK".to_owned(),
            seconds: 0.001,
            at: since,
            request: None,
            timeout_seconds: None,
            is_answer: false,
        })),
    };
    Service {
        check_duration: Histogram::default(),
        name: format!("service-{number}"),
        address: "192.0.2.1:80".to_owned(),
        vip: None,
        protocol: Protocol::Tcp.into(),
        scheduler: "wlc".to_owned(),
        forward: "dr".to_owned(),
        state: ServiceState::Up,
        reason: "all realservers serve".to_owned(),
        since,
        handshakes_fail: false,
        syn_burst_connections: None,
        recovered_at: None,
        other_vips: Vec::new(),
        serving: 10,
        min_serving: 0,
        connections_total: snapshot,
        packets_in_total: snapshot,
        packets_out_total: 0,
        bytes_in_total: snapshot,
        bytes_out_total: 0,
        traffic: Traffic { connections_per_second: 1.0, ..Traffic::default() },
        elsewhere: Traffic::default(),
        realservers: (0..REALSERVERS).map(realserver).collect(),
    }
}
