//! Finds out whether a check has failed only because source NAT has taken all ports towards its realserver.
//!
//! The clients of a dead realserver take all ports, too. A handshake from a low port, for which clients do not compete, tells the two
//! cases apart. With UDP and SCTP, the answers to the latest clients do.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use config::Config;
use healthcheck::{Check, Code, Monitor, Origin, Outcome};
use ipvs::Protocol;
use kernel::nat::ServiceSource;
use kernel::nat::conntrack::ports::{EXHAUSTED, FINE_STEP, PortPool, SCARCE, SharedSources};
use socket2::{Domain, Socket, Type};
use support::threads;
use tokio::net::TcpSocket;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Makes 64 lookups, which suffice to recognise that nearly all ports are in use.
const STEP: u16 = 1009;
/// Netfilter translates these ports only into each other.
const LOW_PORTS: Range<u16> = 600..1024;

#[derive(Default)]
pub(super) struct PortShortage {
    /// The [sources](PortPool::source) of the clients of each realserver with source NAT.
    sources: Mutex<BTreeMap<IpAddr, BTreeSet<Option<IpAddr>>>>,
    handshakes: AtomicU16,
}

impl PortShortage {
    pub(super) fn configure(&self, config: &Config) {
        let services = ServiceSource::list(config, Vec::new());
        let shared = SharedSources::new(&services);
        let mut sources = BTreeMap::<_, BTreeSet<_>>::new();
        for service in config.services.iter().filter(|service| service.source_nat) {
            for id in &service.ids {
                for server in service.realservers_of(*id) {
                    let address = server.endpoint.address();
                    let client_sources = shared.towards(*id, address).unwrap_or_default();
                    sources.entry(address).or_default().extend(client_sources);
                }
            }
        }
        *threads::lock(&self.sources) = sources;
    }

    /// Whether the lack of a port explains a failed check, during which conntrack has dropped packets.
    pub(super) async fn explains(&self, monitor: &Monitor, outcome: &Outcome, server: SocketAddr) -> bool {
        let pools = self.pools(monitor, outcome, server);
        if pools.is_empty() {
            return false;
        }
        let is_scarce = |pool: &PortPool| pool.estimate_used(STEP).is_ok_and(|used| used >= SCARCE);
        let search = spawn_blocking(move || pools.into_iter().find(is_scarce));
        let Ok(Some(pool)) = search.await else { return false };

        // The clients of a dead realserver take all ports too, so find out whether it is alive.
        if pool.protocol == Protocol::Tcp
            && let Ok(socket) = self.low_socket(&monitor.origin, server)
        {
            let connect = timeout(monitor.timeout, socket.connect(server));
            let is_connected = matches!(connect.await, Ok(Ok(_)));
            if !is_connected {
                return false;
            }
            let has_repeated_failed_step =
                monitor.origin.through().is_none() && !matches!(monitor.check, Check::Exec(_));
            if has_repeated_failed_step {
                return true;
            }
        }
        if pool.protocol != Protocol::Tcp {
            let must_answer = monitor.check.can_test_path();
            let has_stopped = spawn_blocking(move || pool.has_stopped_answering(must_answer)).await;
            if matches!(has_stopped, Ok(Ok(true))) {
                return false;
            }
        }

        // No handshake has repeated the step that failed, so ports that are only scarce must not hide a fault.
        let estimate = spawn_blocking(move || pool.estimate_used(FINE_STEP));
        matches!(estimate.await, Ok(Ok(used)) if used >= EXHAUSTED)
    }

    /// The pools from which the check may have got no port.
    fn pools(&self, monitor: &Monitor, outcome: &Outcome, server: SocketAddr) -> Vec<PortPool> {
        let Some(client_sources) = threads::lock(&self.sources).get(&server.ip()).cloned() else {
            return Vec::new();
        };
        let is_direct = monitor.origin.through().is_none();
        // A direct datagram without a port fails at once with `EPERM`. IPVS hides that error.
        let may_be_unsent = !is_direct || outcome.error == Some(io::ErrorKind::PermissionDenied);
        let protocols: &[Protocol] = match &monitor.check {
            Check::Exec(_) => &Protocol::ALL,
            check if check.uses_udp() && may_be_unsent => &[Protocol::Udp],
            check if check.uses_udp() || matches!(check, Check::Ping) => return Vec::new(),
            _ if outcome.code == Code::L4Timeout => &[Protocol::Tcp],
            _ => &[],
        };

        let sources = if is_direct { BTreeSet::from([monitor.origin.address]) } else { client_sources };
        let pools_of = |source| protocols.iter().map(move |&protocol| PortPool { protocol, source, server });
        sources.into_iter().flat_map(pools_of).collect()
    }

    /// A socket that resets its connection instead of completing the handshake, so that the server's program sees no privileged port.
    fn low_socket(&self, origin: &Origin, server: SocketAddr) -> io::Result<TcpSocket> {
        let socket = Socket::new(Domain::for_address(server), Type::STREAM.nonblocking(), None)?;
        socket.set_reuse_address(true)?;
        socket.set_tcp_quickack(false)?;
        socket.set_linger(Some(Duration::ZERO))?;

        let mut source: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        if origin.through().is_none() {
            source = origin.address.unwrap_or(source);
            if let Some(interface) = &origin.interface {
                socket.bind_device(Some(interface.as_bytes()))?;
            }
        }
        let number = self.handshakes.fetch_add(1, Ordering::Relaxed);
        let port = LOW_PORTS.start + number % (LOW_PORTS.end - LOW_PORTS.start);
        socket.bind(&SocketAddr::new(source, port).into())?;
        Ok(TcpSocket::from_std_stream(socket.into()))
    }
}
