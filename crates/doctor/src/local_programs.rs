//! Tests the programs on a VIP's owner as a client reaches them: at the VIP, and from another address.
//!
//! A monitor usually checks 127.0.0.1, which says nothing about the VIP. The probes pass `lo`, and so do not test the firewall.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use config::{Vip, VipMonitor};
use futures_util::StreamExt as _;
use futures_util::stream;
use healthcheck::Check;
use ipvs::Protocol;
use kernel::host::next_hop;
use status::{Code, Diagnosis, Finding};
use support::object::Object;
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::timeout;

use super::DoctorRun;
use super::listeners::listeners;
use super::routing::remote_client;

const TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PROBES: usize = 256;
const DNS_PORT: u16 = 53;
/// A query without recursion for the name servers of the root (RFC 1035, 4.1). Even a refusal shows the source of the answers.
const DNS_QUERY: [u8; 17] = [0x6c, 0x76, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
/// The ports from here on often listen only at 127.0.0.1 on purpose, such as HAProxy's statistics, or a database behind a proxy.
const FIRST_USER_PORT: u16 = 1024;

/// A port at which a program on this machine serves.
struct Port {
    /// What a UDP probe sends. `None` for TCP.
    datagram: Option<Vec<u8>>,
    /// The monitor that passes at this port of another address.
    monitor: Option<String>,
    /// Whether the port is surely meant for clients.
    is_public: bool,
}

enum Answer {
    FromVip,
    From(IpAddr),
    Refused,
    None,
}

impl DoctorRun {
    pub(super) async fn examine_local_programs(&self, diagnosis: &mut Diagnosis) {
        let mut probes = Vec::new();
        for (vip, status) in self.config.vips.iter().zip(&self.status.vips) {
            if self.config.services.iter().any(|service| vip.has_service(service)) {
                continue;
            }
            if !status.mine {
                diagnosis.skipped.push(format!(
                    "the programs at vip {} were not tested, because only its owner can test them",
                    vip.name
                ));
                continue;
            }
            let passing = vip.monitors.iter().zip(&status.monitors);
            let passing = passing.filter(|(_, result)| result.passes_on.contains(&self.status.node));
            let ports = self.ports(passing.map(|(monitor, _)| monitor));
            probes.push((vip, ports));
        }

        let mut tests = Vec::new();
        for (vip, ports) in &probes {
            for address in vip.addresses.iter().map(ipnet::IpNet::addr) {
                for ((number, _), port) in ports {
                    tests.push(self.test(vip, SocketAddr::new(address, *number), port));
                }
            }
        }
        let results: Vec<_> = stream::iter(tests).buffered(MAX_PROBES).collect().await;
        for (finding, is_certain) in results.into_iter().flatten() {
            if is_certain {
                diagnosis.findings.push(finding);
            } else {
                diagnosis
                    .notes
                    .push(format!("{}: {}, if clients use this port", finding.object, finding.what));
            }
        }
    }

    /// The ports that these monitors check on this machine, and that of a DNS server.
    fn ports<'a>(&self, monitors: impl Iterator<Item = &'a VipMonitor>) -> BTreeMap<(u16, Protocol), Port> {
        let mut ports = BTreeMap::new();
        let mut udp_listeners = listeners(Protocol::Udp).into_iter().map(|listener| listener.address);
        if udp_listeners.any(|address| address.ip().is_unspecified() && address.port() == DNS_PORT) {
            let port = Port { datagram: Some(DNS_QUERY.into()), monitor: None, is_public: true };
            ports.insert((DNS_PORT, Protocol::Udp), port);
        }

        for entry in monitors {
            let monitor = &entry.monitor;
            let Some(number) =
                monitor.port.filter(|_| monitor.address.is_some_and(|address| self.is_own(address)))
            else {
                continue;
            };
            let (datagram, is_public) = match &monitor.check {
                Check::Udp(udp) => (Some(udp.payload.expose().to_vec()), true),
                Check::Dns(_) => (Some(DNS_QUERY.into()), true),
                Check::Agent(_) | Check::Exec(_) => continue,
                _ => (None, number < FIRST_USER_PORT),
            };
            let protocol = if datagram.is_some() { Protocol::Udp } else { Protocol::Tcp };
            ports.insert((number, protocol), Port { datagram, monitor: Some(entry.name()), is_public });
        }
        ports
    }

    /// Returns a finding, and whether it surely concerns clients.
    async fn test(&self, vip: &Vip, server: SocketAddr, port: &Port) -> Option<(Finding, bool)> {
        let source = self.other_address(server.ip())?;
        let answer = match &port.datagram {
            Some(datagram) => ask_udp(source, server, datagram).await,
            None => ask_tcp(source, server).await,
        };
        let object = Object::Vip(vip.name.to_string());
        let sockets = format!(
            "ss -{}lnp 'sport = :{}'",
            if port.datagram.is_some() { 'u' } else { 't' },
            server.port()
        );
        match answer.ok()? {
            Answer::From(other) if !is_usual_source(server.ip()) => {
                let what = format!(
                    "the UDP server at {server} answers from {other}; let it listen at the VIP, or turn \
                     on its option for several addresses, such as multihome in OpenVPN or \
                     interface-automatic in Unbound"
                );
                Some((Code::UdpAnswersFromOtherAddress.finding(object, what, sockets), true))
            }
            Answer::Refused => {
                let monitor = port.monitor.as_ref()?;
                let what = format!(
                    "the monitor {monitor} passes, but {server} refuses connections; let the program \
                     listen at all addresses"
                );
                Some((Code::ProgramMissesVip.finding(object, what, sockets), port.is_public))
            }
            Answer::FromVip | Answer::From(_) | Answer::None => None,
        }
    }

    /// An address of this machine that is no VIP, preferably not on `lo`. A program answers its own address from that same address.
    fn other_address(&self, vip: IpAddr) -> Option<IpAddr> {
        let is_usable = |address: &IpAddr| {
            let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
            address.is_ipv4() == vip.is_ipv4()
                && !is_link_local
                && self.config.vip_addresses().all(|other| other != *address)
        };
        self.kernel.own_addresses().into_iter().filter(is_usable).min_by_key(IpAddr::is_loopback)
    }
}

/// Whether the kernel chooses the VIP as the source for remote clients, which then get correct answers from any server.
fn is_usual_source(vip: IpAddr) -> bool {
    next_hop(remote_client(vip), None).is_some_and(|hop| hop.source == Some(vip))
}

async fn ask_tcp(source: IpAddr, server: SocketAddr) -> std::io::Result<Answer> {
    let socket = if source.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(source, 0))?;
    Ok(match timeout(TIMEOUT, socket.connect(server)).await {
        Ok(Ok(_)) => Answer::FromVip,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Answer::Refused,
        Ok(Err(_)) | Err(_) => Answer::None,
    })
}

async fn ask_udp(source: IpAddr, server: SocketAddr, datagram: &[u8]) -> std::io::Result<Answer> {
    // A connected socket would drop an answer from another address, as clients do.
    let socket = UdpSocket::bind((source, 0)).await?;
    socket.send_to(datagram, server).await?;
    if let Ok(received) = timeout(TIMEOUT, socket.recv_from(&mut [0; 1])).await {
        let (_, sender) = received?;
        return Ok(if sender.ip() == server.ip() { Answer::FromVip } else { Answer::From(sender.ip()) });
    }

    // Only a connected socket learns of a closed port. On `lo`, the refusal arrives before `send` returns.
    socket.connect(server).await?;
    socket.send(datagram).await?;
    let is_refused = socket.take_error()?.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    Ok(if is_refused { Answer::Refused } else { Answer::None })
}
