//! The error messages of ipvsadm.

use std::io;

use ipvs::{Invalid, Op, Refusal};

/// What is wrong with a command line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UsageError {
    #[error("Try `{0} -h' or '{0} --help' for more information.")]
    NoCommand(String),
    #[error("{0}: unknown option")]
    UnknownOption(String),
    #[error("{0}: missing argument")]
    MissingArgument(String),
    #[error("{0}: option does not take an argument")]
    UnwantedArgument(String),
    #[error("invalid option `{0}'")]
    SecondCommand(String),
    #[error("unexpected argument {0}")]
    UnexpectedArgument(String),
    #[error("multiple '{0}' options specified")]
    Repeated(&'static str),
    #[error("You need to supply the '{option}' option for the '{name}' {what}")]
    Needed {
        option: &'static str,
        name: &'static str,
        /// What restricts the option, as worded in the error message: `command` or `tunnel type`.
        what: &'static str,
    },
    #[error("Illegal '{option}' option with the '{name}' {what}")]
    Illegal {
        option: &'static str,
        name: &'static str,
        /// What restricts the option, as worded in the error message: `command` or `tunnel type`.
        what: &'static str,
    },
    #[error("The option '{option}' conflicts with the '{other}' option in the '{name}' {what}")]
    Conflict {
        option: &'static str,
        other: &'static str,
        name: &'static str,
        /// What restricts the option, as worded in the error message: `command` or `tunnel type`.
        what: &'static str,
    },
    #[error("options conflicts in the list command")]
    ListConflict,
    #[error("illegal virtual server address[:port] specified")]
    ServiceAddress,
    #[error("illegal real server address[:port] specified")]
    ServerAddress,
    #[error(transparent)]
    Address(Invalid),
    #[error("invalid fwmark value `{0}' specified")]
    Mark(String),
    /// ipvsadm prints an empty line after this message.
    #[error("-6 used before -f\n")]
    Ipv6BeforeMark,
    #[error("invalid timeout value `{0}' specified")]
    Timeout(String),
    #[error("--set option requires 3 timeout values")]
    MissingTimeouts,
    #[error("illegal virtual server persistent mask specified")]
    Netmask,
    #[error("illegal ipv6 netmask specified")]
    Ipv6Netmask,
    #[error("invalid scheduler flag `{0}'")]
    Flag(String),
    #[error("incompatible scheduler flag `{0}'")]
    ForeignFlag(String),
    #[error("Zero port specified for non-persistent service")]
    ZeroPort,
    #[error("One-Packet Scheduling is only for UDP virtual services")]
    OnePacket,
    /// ipvsadm accepts `--pe` without `-p`, but the kernel would not use the persistence engine.
    #[error("a persistence engine is only for persistent virtual services: --pe needs -p")]
    EngineWithoutPersistence,
    #[error("illegal {0} specified")]
    Number(&'static str),
    #[error("illegal tunnel type specified")]
    TunnelType,
    #[error("Tunnel options conflict with forward method")]
    NoTunnel,
    #[error("Different address family is allowed only for tunneling servers")]
    MixedFamilies,
    #[error("invalid {family} mcast-group `{group}'")]
    Group {
        /// The address family of the multicast group: `IPv4` or `IPv6`.
        family: &'static str,
        group: String,
    },
    #[error("illegal {0} specified")]
    Role(&'static str),
    #[error("Scheduler or persistence engine not found")]
    UnknownModule,
    #[error("Numerical result out of range")]
    Thresholds,
    #[error("No such device")]
    Interface,
}

impl UsageError {
    /// The exit status of ipvsadm: 255 if its option library or the kernel finds the mistake, otherwise 2.
    #[must_use]
    pub fn status(&self) -> u8 {
        match self {
            Self::NoCommand(_)
            | Self::UnknownOption(_)
            | Self::MissingArgument(_)
            | Self::UnwantedArgument(_)
            | Self::UnknownModule
            | Self::Thresholds
            | Self::Interface => 255,
            _ => 2,
        }
    }
}

/// ipvsadm's message for an error from the kernel. `op` is the table change that failed, if the request was a change.
#[must_use]
pub fn refusal_message(refusal: &Refusal, op: Option<&Op>) -> String {
    let words = match refusal {
        Refusal::ServiceExists => "Service already exists",
        Refusal::NoService => match op {
            Some(Op::AddDestination { .. } | Op::EditDestination { .. } | Op::DeleteDestination { .. }) => {
                "Service not defined"
            }
            _ => "No such service",
        },
        Refusal::DestinationExists => "Destination already exists",
        Refusal::NoDestination => "No such destination",
        Refusal::NoScheduler(_) | Refusal::NoEngine { .. } => "Scheduler or persistence engine not found",
        Refusal::DaemonRuns => "Daemon has already run",
        Refusal::NoDaemon => "No daemon is running",
        Refusal::NoInterface(_) => "No such device",
        Refusal::Invalid(_) => "Invalid operation.  Possibly wrong module version, address not unicast, ...",
        Refusal::NoFamily => "Operation not supported with specified address family",
        Refusal::Permission => "Permission denied (you must be root)",
        Refusal::NoMemory => "Memory allocation problem",
        Refusal::Other(errno) => return system_error(*errno),
    };
    words.to_owned()
}

/// The text of the C library for an errno. Rust adds the number, ipvsadm does not.
fn system_error(errno: i32) -> String {
    let text = io::Error::from_raw_os_error(errno).to_string();
    text.trim_end_matches(&format!(" (os error {errno})")).to_owned()
}
