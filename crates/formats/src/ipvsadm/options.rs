//! The options of ipvsadm.
//!
//! [`OPTIONS`] has a row for each: how it is written, and which commands accept it. To add an option, add a row, an
//! [`OptionKind`], what it does (`CommandBuilder::add`) and a line in `help.rs`.

use ipvs::{GueChecksum, Protocol};

use super::errors::UsageError;

/// The first option of a command line selects a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandKind {
    AddService,
    EditService,
    DeleteService,
    Clear,
    List,
    AddServer,
    EditServer,
    DeleteServer,
    SetTimeouts,
    StartDaemon,
    StopDaemon,
    Restore,
    Save,
    Zero,
    Help,
    Version,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Method {
    #[default]
    Route,
    Tunnel,
    Masquerade,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OptionKind {
    Command(CommandKind),
    Numeric,
    Connections,
    Service(Protocol),
    FirewallMark,
    Ipv6,
    Scheduler,
    Persistent,
    Netmask,
    RealServer,
    Forward(Method),
    Weight,
    UpperThreshold,
    LowerThreshold,
    SyncInterface,
    Timeouts,
    Daemons,
    Stats,
    Rate,
    Thresholds,
    PersistentConnections,
    NoSort,
    Sort,
    SyncId,
    Exact,
    OnePacket,
    PersistenceEngine,
    SchedulerFlags,
    SyncGroup,
    SyncPort,
    SyncTtl,
    SyncMaxLength,
    TunnelInfo,
    TunnelType,
    TunnelPort,
    TunnelChecksum(GueChecksum),
}

#[derive(PartialEq, Eq)]
pub(super) enum Argument {
    None,
    Required,
    Optional,
}

pub(super) struct OptionSpec {
    pub(super) long: &'static str,
    pub(super) short: Option<char>,
    pub(super) argument: Argument,
    pub(super) kind: OptionKind,
    /// The ipvsadm option's name in error messages. Only one option of each name can be given.
    pub(super) name: &'static str,
    allowed_by: Commands,
    required_by: Commands,
}

type Commands = &'static [CommandKind];

const fn flag(long: &'static str, short: Option<char>, kind: OptionKind, allowed_by: Commands) -> OptionSpec {
    OptionSpec { long, short, argument: Argument::None, kind, name: long, allowed_by, required_by: &[] }
}

const fn value(
    long: &'static str,
    short: Option<char>,
    kind: OptionKind,
    allowed_by: Commands,
) -> OptionSpec {
    OptionSpec { argument: Argument::Required, ..flag(long, short, kind, allowed_by) }
}

const fn command(long: &'static str, short: Option<char>, command: CommandKind) -> OptionSpec {
    flag(long, short, OptionKind::Command(command), &[])
}

const fn service(long: &'static str, short: Option<char>, kind: OptionKind) -> OptionSpec {
    use CommandKind::{
        AddServer, AddService, DeleteServer, DeleteService, EditServer, EditService, List, Zero,
    };
    OptionSpec {
        name: "service-address",
        required_by: &[AddService, EditService, DeleteService, AddServer, EditServer, DeleteServer],
        ..value(long, short, kind, &[List, Zero])
    }
}

const fn forward(long: &'static str, short: char, method: Method) -> OptionSpec {
    OptionSpec { name: "forwarding-method", ..flag(long, Some(short), OptionKind::Forward(method), SERVER) }
}

const SERVICE: Commands = &[CommandKind::AddService, CommandKind::EditService];
const SERVER: Commands = &[CommandKind::AddServer, CommandKind::EditServer];
const LIST: Commands = &[CommandKind::List];
const SYNC: Commands = &[CommandKind::StartDaemon];

/// Every option, in the order in which ipvsadm looks for mistakes.
static OPTIONS: [OptionSpec; 58] = {
    use CommandKind as C;
    use OptionKind as O;
    [
        command("add-service", Some('A'), C::AddService),
        command("edit-service", Some('E'), C::EditService),
        command("delete-service", Some('D'), C::DeleteService),
        OptionSpec { name: "flush", ..command("clear", Some('C'), C::Clear) },
        command("list", Some('L'), C::List),
        command("list", Some('l'), C::List),
        command("add-server", Some('a'), C::AddServer),
        command("edit-server", Some('e'), C::EditServer),
        command("delete-server", Some('d'), C::DeleteServer),
        command("set", None, C::SetTimeouts),
        OptionSpec { argument: Argument::Required, ..command("start-daemon", None, C::StartDaemon) },
        OptionSpec { argument: Argument::Required, ..command("stop-daemon", None, C::StopDaemon) },
        command("restore", Some('R'), C::Restore),
        command("save", Some('S'), C::Save),
        command("zero", Some('Z'), C::Zero),
        command("help", Some('h'), C::Help),
        command("version", Some('v'), C::Version),
        flag("numeric", Some('n'), O::Numeric, &[C::List, C::Save]),
        flag("connection", Some('c'), O::Connections, LIST),
        service("tcp-service", Some('t'), O::Service(Protocol::Tcp)),
        service("udp-service", Some('u'), O::Service(Protocol::Udp)),
        service("sctp-service", None, O::Service(Protocol::Sctp)),
        service("fwmark-service", Some('f'), O::FirewallMark),
        // All commands accept `--ipv6` and `--sort`; see `GivenOptions::add`.
        flag("ipv6", Some('6'), O::Ipv6, &[]),
        value("scheduler", Some('s'), O::Scheduler, SERVICE),
        OptionSpec { argument: Argument::Optional, ..value("persistent", Some('p'), O::Persistent, SERVICE) },
        value("netmask", Some('M'), O::Netmask, SERVICE),
        OptionSpec {
            required_by: &[C::AddServer, C::EditServer, C::DeleteServer],
            ..value("real-server", Some('r'), O::RealServer, &[])
        },
        forward("masquerading", 'm', Method::Masquerade),
        forward("ipip", 'i', Method::Tunnel),
        forward("gatewaying", 'g', Method::Route),
        value("weight", Some('w'), O::Weight, SERVER),
        value("u-threshold", Some('x'), O::UpperThreshold, SERVER),
        value("l-threshold", Some('y'), O::LowerThreshold, SERVER),
        value("mcast-interface", None, O::SyncInterface, SYNC),
        flag("timeout", None, O::Timeouts, LIST),
        flag("daemon", None, O::Daemons, LIST),
        flag("stats", None, O::Stats, LIST),
        flag("rate", None, O::Rate, LIST),
        flag("thresholds", None, O::Thresholds, LIST),
        flag("persistent-conn", None, O::PersistentConnections, LIST),
        flag("nosort", None, O::NoSort, LIST),
        flag("sort", None, O::Sort, &[]),
        // `--syncid` is accepted, but has no effect, with `-L` and `--stop-daemon`.
        value("syncid", None, O::SyncId, &[C::List, C::StartDaemon, C::StopDaemon]),
        flag("exact", Some('X'), O::Exact, LIST),
        flag("ops", Some('o'), O::OnePacket, SERVICE),
        value("pe", None, O::PersistenceEngine, SERVICE),
        value("sched-flags", Some('b'), O::SchedulerFlags, SERVICE),
        value("mcast-group", None, O::SyncGroup, SYNC),
        value("mcast-port", None, O::SyncPort, SYNC),
        value("mcast-ttl", None, O::SyncTtl, SYNC),
        value("sync-maxlen", None, O::SyncMaxLength, SYNC),
        flag("tun-info", None, O::TunnelInfo, LIST),
        value("tun-type", None, O::TunnelType, SERVER),
        value("tun-port", None, O::TunnelPort, SERVER),
        flag("tun-nocsum", None, O::TunnelChecksum(GueChecksum::None), SERVER),
        flag("tun-csum", None, O::TunnelChecksum(GueChecksum::Full), SERVER),
        flag("tun-remcsum", None, O::TunnelChecksum(GueChecksum::Remote), SERVER),
    ]
};

/// The argument of `--tun-type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(super) enum TunnelType {
    #[default]
    Ipip,
    Gue,
    Gre,
}

/// Whether a command or a tunnel type accepts an option.
enum Rule {
    Required,
    Allowed,
    /// The option is allowed, but conflicts with every other `Exclusive` option.
    Exclusive,
    Illegal,
}

/// The options seen on an ipvsadm command line.
#[derive(Default)]
pub(super) struct GivenOptions(Vec<&'static OptionSpec>);

impl GivenOptions {
    pub(super) fn add(&mut self, option: &'static OptionSpec) -> Result<(), UsageError> {
        // All commands accept `--ipv6` and `--sort`, even repeatedly.
        if matches!(option.kind, OptionKind::Ipv6 | OptionKind::Sort) {
            return Ok(());
        }
        if self.contains_name(option.name) {
            return Err(UsageError::Repeated(option.name));
        }
        self.0.push(option);
        Ok(())
    }

    pub(super) fn contains(&self, kind: OptionKind) -> bool {
        self.0.iter().any(|option| option.kind == kind)
    }

    pub(super) fn has_tunnel_options(&self) -> bool {
        use OptionKind::{TunnelChecksum, TunnelPort, TunnelType};
        self.0.iter().any(|option| matches!(option.kind, TunnelType | TunnelPort | TunnelChecksum(_)))
    }

    fn contains_name(&self, name: &str) -> bool {
        self.0.iter().any(|option| option.name == name)
    }

    pub(super) fn check_command(&self, command: CommandKind) -> Result<(), UsageError> {
        use OptionKind::{Connections, Daemons, FirewallMark, Service, Timeouts};
        let name =
            find(|option| option.kind == OptionKind::Command(command)).map_or("", |option| option.name);
        self.check("command", name, |option| {
            let selects = matches!(option.kind, Connections | Service(_) | FirewallMark | Timeouts | Daemons);
            if option.required_by.contains(&command) {
                Rule::Required
            } else if !option.allowed_by.contains(&command) {
                Rule::Illegal
            } else if command == CommandKind::List && selects {
                Rule::Exclusive
            } else {
                Rule::Allowed
            }
        })
    }

    pub(super) fn check_tunnel(&self, tunnel: TunnelType) -> Result<(), UsageError> {
        use GueChecksum::{Full, None};
        use OptionKind::{TunnelChecksum, TunnelPort};
        self.check("tunnel type", tunnel.into(), |option| match (tunnel, option.kind) {
            (TunnelType::Gue, TunnelPort) => Rule::Required,
            (TunnelType::Gue, TunnelChecksum(_)) | (TunnelType::Gre, TunnelChecksum(None | Full)) => {
                Rule::Exclusive
            }
            (_, TunnelPort | TunnelChecksum(_)) => Rule::Illegal,
            _ => Rule::Allowed,
        })
    }

    /// Reports the first missing, illegal or conflicting option, in the order of `OPTIONS`.
    fn check(
        &self,
        what: &'static str,
        name: &'static str,
        rule: impl Fn(&OptionSpec) -> Rule,
    ) -> Result<(), UsageError> {
        let mut exclusive = None;
        for spec in &OPTIONS {
            let option = spec.name;
            let is_given = self.contains_name(option);
            match rule(spec) {
                Rule::Required if !is_given => return Err(UsageError::Needed { option, name, what }),
                Rule::Illegal if is_given => return Err(UsageError::Illegal { option, name, what }),
                Rule::Exclusive if is_given => {
                    if let Some(other) = exclusive
                        && other != option
                    {
                        return Err(UsageError::Conflict { option, other, name, what });
                    }
                    exclusive = Some(option);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// One option of an ipvsadm command line, with its argument.
pub(super) struct GivenOption<'a> {
    pub(super) spec: &'static OptionSpec,
    pub(super) argument: Option<&'a str>,
    /// The last command-line word that belongs to the option, for error messages.
    pub(super) word: &'a str,
}

/// Finds the first known ipvsadm option that satisfies `matches`.
pub(super) fn find(matches: impl Fn(&OptionSpec) -> bool) -> Option<&'static OptionSpec> {
    OPTIONS.iter().find(|spec| matches(spec))
}
