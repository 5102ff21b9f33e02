//! The configurations with which the daemons check realservers.

use std::path::Path;

use common::Outcome;
use common::daemon::{Daemon, Running};
use common::pools::{ADDRESS, Pool};

/// A daemon that checks realservers.
#[derive(Clone, Copy)]
pub(crate) enum Checker {
    Lvsd,
    Keepalived,
    Haproxy,
}

impl Checker {
    pub(crate) fn start(self, directory: &Path, pools: &[Pool]) -> Outcome<Running> {
        let (daemon, service): (_, fn(&Pool) -> String) = match self {
            Self::Lvsd => (Daemon::lvsd(directory), Pool::toml),
            // lvsd also logs each failure.
            Self::Keepalived => {
                (Daemon::keepalived(directory).with_argument("--log-console"), virtual_server)
            }
            Self::Haproxy => (Daemon::haproxy(directory), proxy),
        };
        daemon.write_config(&pools.iter().map(service).collect::<String>())?;
        daemon.start()
    }
}

fn virtual_server(pool: &Pool) -> String {
    let check = pool.interval.map(|interval| interval.as_secs_f64()).map_or_else(String::new, |seconds| {
        format!(
            "HTTP_GET {{\nurl {{\npath /\nstatus_code 200\n}}\nconnect_timeout 3\nretry 0\n\
             delay_loop {seconds}\nwarmup {seconds}\ndelay_before_retry {seconds}\n}}\n"
        )
    });
    let realservers = pool.weights().map(|(realserver, weight)| {
        format!("real_server {} {} {{\nweight {weight}\n{check}}}\n", realserver.ip(), realserver.port())
    });
    let (port, realservers) = (pool.port, realservers.collect::<Vec<_>>().concat());
    format!(
        "virtual_server {ADDRESS} {port} {{\nlvs_sched rr\nlvs_method NAT\nprotocol TCP\n{realservers}}}\n"
    )
}

fn proxy(pool: &Pool) -> String {
    let check =
        pool.interval.map_or_else(String::new, |it| format!("check inter {} rise 1 fall 1", it.as_millis()));
    let servers =
        pool.weights().map(|(server, weight)| format!("server {server} {server} weight {weight} {check}\n"));
    let (port, servers) = (pool.port, servers.collect::<Vec<_>>().concat());
    format!(
        "listen s{port}\nbind abns@s{port}\nmode http\ntimeout connect 3s\ntimeout client 3s\ntimeout server 3s\n\
         option httpchk GET /\n{servers}"
    )
}
