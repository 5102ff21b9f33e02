//! Builds a command from its options.
//!
//! ipvsadm reads options in the order of the command line, and some depend on earlier ones: `-r` takes the port of
//! the service before it, and `-M` its address family.

use std::net::IpAddr;
use std::num::{NonZeroU16, NonZeroU32};
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipvs::{
    Destination, Encapsulation, Endpoint, EngineName, Family, Flags, Forward, GreChecksum, Group,
    GueChecksum, Interface, Netmask, Op, Persistence, PersistenceTimeout, Protocol, Role, Scheduler, Service,
    ServiceId, SyncDaemon, Thresholds, Timeouts, Weight,
};
use itertools::Itertools;

use super::address::{atoi, parse_host_port, parse_ipv4, parse_number};
use super::command::{Columns, Command, List, Subject};
use super::errors::UsageError;
use super::names::Names;
use super::options::{CommandKind, GivenOption, GivenOptions, Method, OptionKind, TunnelType};

/// The persistence timeout in seconds for `-p` without a value. ipvsadm uses 360, although its manual says 300.
const DEFAULT_PERSISTENCE: &str = "360";
const DEFAULT_SCHEDULER: &str = "wlc";
const DEFAULT_INTERFACE: &str = "eth0";
/// The largest UDP payload over IPv4.
const MAX_DATAGRAM: u16 = u16::MAX - 20 - 8;

/// A service as the command line names it; its address has not been checked.
#[derive(Clone, Copy)]
enum ServiceName {
    Address { protocol: Protocol, address: IpAddr, port: u16 },
    Mark { mark: NonZeroU32, family: Family },
}

impl ServiceName {
    fn family(self) -> Family {
        match self {
            Self::Address { address, .. } => address.into(),
            Self::Mark { family, .. } => family,
        }
    }
}

#[derive(Default)]
pub(super) struct CommandBuilder<'a> {
    given: GivenOptions,
    service: Option<ServiceName>,
    scheduler: &'a str,
    scheduler_flags: &'a str,
    persistence: Option<PersistenceTimeout>,
    persistence_engine: &'a str,
    netmask: Netmask,
    server: Option<(IpAddr, u16)>,
    method: Method,
    weight: Option<Weight>,
    upper_threshold: u32,
    lower_threshold: u32,
    tunnel: TunnelType,
    tunnel_port: Option<NonZeroU16>,
    tunnel_checksum: Option<GueChecksum>,
    sync_interface: &'a str,
    sync_id: u8,
    sync_group: Option<Group>,
    sync_port: Option<u16>,
    sync_ttl: Option<u8>,
    sync_max_length: Option<u16>,
}

impl<'a> CommandBuilder<'a> {
    /// Records one option of an ipvsadm command line.
    pub(super) fn add(&mut self, option: &GivenOption<'a>, names: &dyn Names) -> Result<(), UsageError> {
        use OptionKind as O;
        if let O::Command(_) = option.spec.kind {
            return Err(UsageError::SecondCommand(option.word.to_owned()));
        }
        self.given.add(option.spec)?;
        let argument = option.argument.unwrap_or_default();
        match option.spec.kind {
            O::Service(protocol) => {
                let (address, port) =
                    parse_host_port(argument, Some(protocol), names).ok_or(UsageError::ServiceAddress)?;
                self.set_service(ServiceName::Address { protocol, address, port: port.unwrap_or(0) });
            }
            O::FirewallMark => {
                let mark = parse_number(argument, 1..=u32::MAX).and_then(NonZeroU32::new);
                let mark = mark.ok_or_else(|| UsageError::Mark(argument.to_owned()))?;
                self.set_service(ServiceName::Mark { mark, family: Family::V4 });
            }
            O::Ipv6 => match self.service {
                Some(ServiceName::Mark { mark, .. }) => {
                    self.set_service(ServiceName::Mark { mark, family: Family::V6 });
                }
                _ => return Err(UsageError::Ipv6BeforeMark),
            },
            O::Scheduler => self.scheduler = argument,
            O::SchedulerFlags => self.scheduler_flags = argument,
            O::Persistent => {
                let argument = option.argument.unwrap_or(DEFAULT_PERSISTENCE);
                self.persistence = PersistenceTimeout::from_seconds(parse_seconds(argument)?)
                    .map(Some)
                    .map_err(|_| UsageError::Timeout(argument.to_owned()))?;
            }
            O::PersistenceEngine => self.persistence_engine = argument,
            O::Netmask => {
                self.netmask = match self.service.map(ServiceName::family) {
                    Some(Family::V6) => Netmask::v6(atoi(argument)).map_err(|_| UsageError::Ipv6Netmask)?,
                    _ => parse_ipv4(argument, names).map(Netmask::v4).ok_or(UsageError::Netmask)?,
                };
            }
            O::RealServer => self.server = Some(self.parse_server(argument, names)?),
            O::Forward(method) => self.method = method,
            O::Weight => {
                let weight = parse_number(argument, 0..=Weight::MAX.get()).map(Weight::new);
                self.weight = Some(weight.and_then(Result::ok).ok_or(UsageError::Number("weight"))?);
            }
            O::UpperThreshold => {
                self.upper_threshold = number(argument, 0..=Thresholds::MAX, "u_threshold")?;
            }
            O::LowerThreshold => {
                self.lower_threshold = number(argument, 0..=Thresholds::MAX, "l_threshold")?;
            }
            O::TunnelType => self.tunnel = argument.parse().map_err(|_| UsageError::TunnelType)?,
            O::TunnelPort => {
                self.tunnel_port = NonZeroU16::new(number(argument, 1..=u16::MAX, "tunnel port")?);
            }
            O::TunnelChecksum(checksum) => self.tunnel_checksum = Some(checksum),
            O::SyncInterface => self.sync_interface = argument,
            O::SyncId => self.sync_id = number(argument, 0..=u8::MAX, "syncid")?,
            O::SyncGroup => self.sync_group = Some(parse_group(argument)?),
            O::SyncPort => self.sync_port = Some(number(argument, 1..=u16::MAX, "mcast-port")?),
            O::SyncTtl => self.sync_ttl = Some(number(argument, 1..=u8::MAX, "mcast-ttl")?),
            O::SyncMaxLength => {
                self.sync_max_length = Some(number(argument, 1..=MAX_DATAGRAM, "sync-maxlen")?);
            }
            // These options have no value to store: `build` looks them up in `given`. `--sort` is the default anyway.
            O::Command(_)
            | O::Numeric
            | O::Connections
            | O::Timeouts
            | O::Daemons
            | O::Stats
            | O::Rate
            | O::Thresholds
            | O::PersistentConnections
            | O::TunnelInfo
            | O::NoSort
            | O::Sort
            | O::Exact
            | O::OnePacket => {}
        }
        Ok(())
    }

    fn set_service(&mut self, service: ServiceName) {
        self.service = Some(service);
        if service.family() == Family::V6 {
            self.netmask = Netmask::Host;
        }
    }

    fn parse_server(&self, argument: &str, names: &dyn Names) -> Result<(IpAddr, u16), UsageError> {
        // For a firewall-mark service, ipvsadm resolves port names as TCP.
        let (protocol, default_port) = match self.service {
            Some(ServiceName::Address { protocol, port, .. }) => (Some(protocol), port),
            Some(ServiceName::Mark { .. }) => (Some(Protocol::Tcp), 0),
            None => (None, 0),
        };
        let (address, port) = parse_host_port(argument, protocol, names).ok_or(UsageError::ServerAddress)?;
        Ok((address, port.unwrap_or(default_port)))
    }

    /// Checks the options and builds the command.
    ///
    /// `sync_role` is the argument of `--start-daemon` and `--stop-daemon`; `operands` are the words that belong to no
    /// option.
    pub(super) fn build(
        self,
        command: CommandKind,
        sync_role: Role,
        operands: Vec<&str>,
    ) -> Result<Command, UsageError> {
        let mut operands = operands.into_iter();
        let mut timeouts = Timeouts::default();
        if command == CommandKind::SetTimeouts {
            let (tcp, tcp_fin, udp) = operands.next_tuple().ok_or(UsageError::MissingTimeouts)?;
            timeouts = Timeouts {
                tcp: parse_seconds(tcp)?,
                tcp_fin: parse_seconds(tcp_fin)?,
                udp: parse_seconds(udp)?,
            };
        }
        if let Some(word) = operands.next() {
            return Err(UsageError::UnexpectedArgument(word.to_owned()));
        }
        let flags = self.scheduler_flags()?;
        self.given.check_command(command)?;

        Ok(match command {
            CommandKind::AddService => {
                Command::Change(Op::AddService(self.service_id()?, self.service(flags)?))
            }
            CommandKind::EditService => {
                Command::Change(Op::EditService(self.service_id()?, self.service(flags)?))
            }
            CommandKind::DeleteService => Command::Change(Op::DeleteService(self.service_id()?)),
            CommandKind::AddServer => {
                let (service, endpoint, destination) = self.destination()?;
                Command::Change(Op::AddDestination { service, endpoint, destination })
            }
            CommandKind::EditServer => {
                let (service, endpoint, destination) = self.destination()?;
                Command::Change(Op::EditDestination { service, endpoint, destination })
            }
            CommandKind::DeleteServer => Command::Change(Op::DeleteDestination {
                service: self.service_id()?,
                endpoint: self.endpoint()?,
            }),
            CommandKind::Clear => Command::Clear,
            CommandKind::List => Command::List(self.list()?),
            CommandKind::SetTimeouts => Command::SetTimeouts(timeouts),
            CommandKind::StartDaemon => Command::StartDaemon(self.sync_daemon(sync_role)?),
            CommandKind::StopDaemon => Command::StopDaemon(sync_role),
            CommandKind::Restore => Command::Restore,
            CommandKind::Save => Command::Save { numeric: self.given.contains(OptionKind::Numeric) },
            CommandKind::Zero if self.service.is_some() => Command::Zero(Some(self.service_id()?)),
            CommandKind::Zero => Command::Zero(None),
            CommandKind::Help => Command::Help,
            CommandKind::Version => Command::Version,
        })
    }

    fn service_id(&self) -> Result<ServiceId, UsageError> {
        Ok(match self.service.ok_or(UsageError::ServiceAddress)? {
            ServiceName::Address { protocol, address, port } => ServiceId::Address {
                protocol,
                endpoint: Endpoint::new(address, port).map_err(UsageError::Address)?,
            },
            ServiceName::Mark { mark, family } => ServiceId::Mark { mark, family },
        })
    }

    fn service(&self, flags: Flags) -> Result<Service, UsageError> {
        let one_packet = self.given.contains(OptionKind::OnePacket);
        if let Some(ServiceName::Address { protocol, port, .. }) = self.service {
            if port == 0 && self.persistence.is_none() {
                return Err(UsageError::ZeroPort);
            }
            if one_packet && protocol != Protocol::Udp {
                return Err(UsageError::OnePacket);
            }
        }
        let engine = match self.persistence_engine {
            "" => None,
            name => Some(EngineName::new(name).map_err(|_| UsageError::UnknownModule)?),
        };
        if engine.is_some() && self.persistence.is_none() {
            return Err(UsageError::EngineWithoutPersistence);
        }
        Ok(Service {
            scheduler: Scheduler::new(self.scheduler()).map_err(|_| UsageError::UnknownModule)?,
            flags,
            persistence: self.persistence.map(|timeout| Persistence { timeout, engine }),
            netmask: self.netmask,
            one_packet,
        })
    }

    fn scheduler(&self) -> &'a str {
        if self.scheduler.is_empty() { DEFAULT_SCHEDULER } else { self.scheduler }
    }

    fn scheduler_flags(&self) -> Result<Flags, UsageError> {
        let mut flags = Flags::NONE;
        for name in self.scheduler_flags.split(',').filter(|name| !name.is_empty()) {
            let known = Flags::NAMES.into_iter().find(|(known, ..)| *known == name);
            let (_, scheduler, flag) = known.ok_or_else(|| UsageError::Flag(name.to_owned()))?;
            if scheduler.is_some_and(|scheduler| scheduler != self.scheduler()) {
                return Err(UsageError::ForeignFlag(name.to_owned()));
            }
            flags = flags | flag;
        }
        Ok(flags)
    }

    fn endpoint(&self) -> Result<Endpoint, UsageError> {
        let (address, port) = self.server.ok_or(UsageError::ServerAddress)?;
        Endpoint::new(address, port).map_err(UsageError::Address)
    }

    fn destination(&self) -> Result<(ServiceId, Endpoint, Destination), UsageError> {
        let service = self.service_id()?;
        let mut endpoint = self.endpoint()?;
        // Only NAT can change the port.
        if let ServiceId::Address { endpoint: virtual_, .. } = service
            && matches!(self.method, Method::Route | Method::Tunnel)
        {
            endpoint = Endpoint::new(endpoint.address(), virtual_.port()).map_err(UsageError::Address)?;
        }
        if endpoint.family() != service.family() && self.method != Method::Tunnel {
            return Err(UsageError::MixedFamilies);
        }
        let destination = Destination {
            forward: self.forward()?,
            weight: self.weight.unwrap_or(Weight::ONE),
            thresholds: Thresholds::new(self.upper_threshold, self.lower_threshold)
                .map_err(|_| UsageError::Thresholds)?,
        };
        Ok((service, endpoint, destination))
    }

    fn forward(&self) -> Result<Forward, UsageError> {
        if self.method != Method::Tunnel && self.given.has_tunnel_options() {
            return Err(UsageError::NoTunnel);
        }
        Ok(match self.method {
            Method::Route => Forward::Route,
            Method::Masquerade => Forward::Masquerade,
            Method::Tunnel => {
                self.given.check_tunnel(self.tunnel)?;
                let checksum = self.tunnel_checksum.unwrap_or(GueChecksum::None);
                Forward::Tunnel(match (self.tunnel, self.tunnel_port) {
                    (TunnelType::Gue, Some(port)) => Encapsulation::Gue { port, checksum },
                    (TunnelType::Gre, _) => Encapsulation::Gre {
                        checksum: match checksum {
                            GueChecksum::Full => GreChecksum::Full,
                            GueChecksum::None | GueChecksum::Remote => GreChecksum::None,
                        },
                    },
                    (TunnelType::Ipip | TunnelType::Gue, _) => Encapsulation::Ipip,
                })
            }
        })
    }

    fn list(&self) -> Result<List, UsageError> {
        use OptionKind as O;
        let given = |option| self.given.contains(option);
        let columns = [
            (O::Stats, Columns::Stats),
            (O::Rate, Columns::Rate),
            (O::Thresholds, Columns::Thresholds),
            (O::PersistentConnections, Columns::PersistentConn),
            (O::TunnelInfo, Columns::TunnelInfo),
        ]
        .into_iter()
        .find(|(option, _)| given(*option))
        .map_or(Columns::Plain, |(_, columns)| columns);

        let (subject, allows_columns) = if given(O::Connections) {
            (Subject::Connections, !(given(O::Stats) || given(O::Rate) || given(O::Thresholds)))
        } else if given(O::Timeouts) {
            (Subject::Timeouts, matches!(columns, Columns::Plain | Columns::TunnelInfo))
        } else if given(O::Daemons) {
            (Subject::Daemons, matches!(columns, Columns::Plain | Columns::TunnelInfo))
        } else if self.service.is_some() {
            (Subject::Service(self.service_id()?), true)
        } else {
            (Subject::Table, true)
        };
        if !allows_columns {
            return Err(UsageError::ListConflict);
        }
        Ok(List {
            subject,
            columns,
            numeric: given(O::Numeric),
            exact: given(O::Exact),
            sorted: !given(O::NoSort),
        })
    }

    fn sync_daemon(&self, role: Role) -> Result<SyncDaemon, UsageError> {
        let interface = if self.sync_interface.is_empty() { DEFAULT_INTERFACE } else { self.sync_interface };
        Ok(SyncDaemon {
            role,
            interface: Interface::new(interface).map_err(|_| UsageError::Interface)?,
            sync_id: self.sync_id,
            max_length: self.sync_max_length,
            group: self.sync_group,
            port: self.sync_port,
            ttl: self.sync_ttl,
        })
    }
}

fn number<T: FromStr + PartialOrd>(
    argument: &str,
    range: RangeInclusive<T>,
    name: &'static str,
) -> Result<T, UsageError> {
    parse_number(argument, range).ok_or(UsageError::Number(name))
}

fn parse_seconds(argument: &str) -> Result<u32, UsageError> {
    parse_number(argument, 0..=PersistenceTimeout::MAX_SECONDS)
        .ok_or_else(|| UsageError::Timeout(argument.to_owned()))
}

fn parse_group(argument: &str) -> Result<Group, UsageError> {
    let family = if argument.contains(':') { "IPv6" } else { "IPv4" };
    let group = argument.parse().ok().and_then(|address| Group::new(address).ok());
    group.ok_or_else(|| UsageError::Group { family, group: argument.to_owned() })
}
