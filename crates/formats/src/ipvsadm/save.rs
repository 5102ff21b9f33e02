//! The output of `-S`, which `-R` reads.
//!
//! Unlike ipvsadm's output, this output has everything that `-R` can restore, and nothing that `-R` refuses. It includes thresholds, does
//! not truncate names, and keeps IPv6 addresses numeric, because `-R` cannot resolve names to IPv6.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use ipvs::{
    Destination, Encapsulation, Endpoint, Family, Forward, GreChecksum, GueChecksum, Protocol, ServiceId,
    ServiceListing,
};

use super::address::host_port;
use super::names::Names;
use super::order;
use super::table::{netmask, protocol};

/// The ipvsadm commands that recreate an IPVS table.
#[derive(Clone, Copy)]
pub struct SaveText<'a> {
    /// The services to save, in the order in which the kernel lists them.
    pub services: &'a [ServiceListing],
    pub names: &'a dyn Names,
}

impl Display for SaveText<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for observed in order::services(self.services) {
            if needs_persistence(observed) {
                continue;
            }
            let service = self.service(observed.id);
            writeln!(f, "-A {service}{}", Scheduling(observed))?;
            for destination in order::destinations(&observed.destinations) {
                let Some(method) = method(destination.destination.forward) else {
                    continue;
                };
                let server = self.endpoint(destination.endpoint, protocol(observed.id));
                let serving = Serving(&destination.destination);
                writeln!(f, "-a {service} -r {server} {method}{serving}")?;
            }
        }
        Ok(())
    }
}

/// Whether a service takes every port without persistence. The kernel accepts this, ipvsadm does not.
fn needs_persistence(observed: &ServiceListing) -> bool {
    observed.id.endpoint().is_some_and(|endpoint| endpoint.port() == 0)
        && observed.service.persistence.is_none()
}

impl SaveText<'_> {
    /// Describes the services and destinations that the output omits because no ipvsadm command can create them.
    pub fn left_out(&self) -> impl Iterator<Item = String> + '_ {
        let (omitted, saved): (Vec<_>, Vec<_>) =
            self.services.iter().partition(|observed| needs_persistence(observed));
        let services = omitted
            .into_iter()
            .map(|observed| format!("service {}: every port needs persistence", observed.id));
        let destinations = saved.into_iter().flat_map(|observed| {
            let bypassed = observed
                .destinations
                .iter()
                .filter(|destination| method(destination.destination.forward).is_none());
            bypassed.map(|destination| {
                format!("destination {} of {}: no option says bypass", destination.endpoint, observed.id)
            })
        });
        services.chain(destinations)
    }

    fn service(&self, id: ServiceId) -> String {
        match id {
            ServiceId::Mark { mark, family } => match family {
                Family::V4 => format!("-f {mark}"),
                Family::V6 => format!("-f {mark} -6"),
            },
            ServiceId::Address { protocol, endpoint } => {
                let option = match protocol {
                    Protocol::Tcp => "-t",
                    Protocol::Udp => "-u",
                    Protocol::Sctp => "--sctp-service",
                };
                format!("{option} {}", self.endpoint(endpoint, Some(protocol)))
            }
        }
    }

    fn endpoint(&self, endpoint: Endpoint, protocol: Option<Protocol>) -> String {
        match endpoint.address() {
            IpAddr::V4(_) => host_port(endpoint, protocol, self.names),
            IpAddr::V6(_) => host_port(endpoint, protocol, &NumericHosts(self.names)),
        }
    }
}

/// A resolver that looks up port names but leaves addresses numeric.
struct NumericHosts<'a>(&'a dyn Names);

impl Names for NumericHosts<'_> {
    fn service(&self, port: u16, protocol: Protocol) -> Option<String> {
        self.0.service(port, protocol)
    }
}

/// Formats the settings of an IPVS service as ipvsadm options.
struct Scheduling<'a>(&'a ServiceListing);

impl Display for Scheduling<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ServiceListing { id, service, .. } = self.0;
        write!(f, " -s {}", service.scheduler)?;
        if let Some(persistence) = &service.persistence {
            write!(f, " -p {}", persistence.timeout.as_seconds())?;
            if let Some(mask) = netmask(service.netmask) {
                write!(f, " -M {mask}")?;
            }
            if let Some(engine) = &persistence.engine {
                write!(f, " --pe {engine}")?;
            }
        }
        // One-packet scheduling has no effect on TCP and SCTP services, and `-R` would refuse `-o` for them.
        if service.one_packet && matches!(protocol(*id), None | Some(Protocol::Udp)) {
            f.write_str(" -o")?;
        }
        let flags = service.flag_names();
        if !flags.is_empty() {
            write!(f, " -b {}", flags.join(","))?;
        }
        Ok(())
    }
}

fn method(forward: Forward) -> Option<&'static str> {
    match forward {
        Forward::Masquerade => Some("-m"),
        Forward::Tunnel(_) => Some("-i"),
        Forward::Local | Forward::Route => Some("-g"),
        Forward::Bypass => None,
    }
}

/// Formats the settings of an IPVS destination as ipvsadm options, without its forwarding method.
struct Serving<'a>(&'a Destination);

impl Display for Serving<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let destination = self.0;
        write!(f, " -w {}", destination.weight)?;
        if let Forward::Tunnel(encapsulation) = destination.forward {
            match encapsulation {
                Encapsulation::Ipip => f.write_str(" --tun-type ipip")?,
                Encapsulation::Gue { port, checksum } => {
                    let checksum = match checksum {
                        GueChecksum::None => "--tun-nocsum",
                        GueChecksum::Full => "--tun-csum",
                        GueChecksum::Remote => "--tun-remcsum",
                    };
                    write!(f, " --tun-type gue --tun-port {port} {checksum}")?;
                }
                Encapsulation::Gre { checksum } => {
                    let checksum = match checksum {
                        GreChecksum::None => "--tun-nocsum",
                        GreChecksum::Full => "--tun-csum",
                    };
                    write!(f, " --tun-type gre {checksum}")?;
                }
            }
        }
        let thresholds = destination.thresholds;
        if thresholds.upper() != 0 {
            write!(f, " -x {}", thresholds.upper())?;
        }
        if thresholds.lower() != 0 {
            write!(f, " -y {}", thresholds.lower())?;
        }
        Ok(())
    }
}
