//! The states of IPVS connections.

use std::fmt;

use strum::{EnumString, FromRepr, IntoStaticStr, VariantNames};

/// The state of a TCP connection in IPVS, with the kernel's numbers and names (`IP_VS_TCP_S_*`, `ip_vs_proto_tcp.c`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, FromRepr, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
#[repr(u16)]
pub enum TcpState {
    /// IPVS has created the entry, and has not yet processed its first packet.
    None,
    Established,
    /// The realserver has sent a SYN that the client has not answered.
    SynSent,
    SynRecv,
    FinWait,
    TimeWait,
    Close,
    CloseWait,
    LastAck,
    Listen,
    /// Follows or replaces `SynRecv` while the defence `secure_tcp` is active.
    #[strum(serialize = "SYNACK")]
    SynAck,
}

impl TcpState {
    /// Whether the handshake has begun and is not complete. This includes `None`, the state in which each connection begins.
    #[must_use]
    pub const fn is_half_open(self) -> bool {
        matches!(self, Self::None | Self::SynSent | Self::SynRecv | Self::SynAck)
    }
}

/// The state of an entry in `/proc/net/ip_vs_conn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionState<'a> {
    Tcp(TcpState),
    /// The kernel's word for any other state: of another protocol, of a confirmed persistence template, or unknown to lvsd.
    Other(&'a str),
}

impl<'a> ConnectionState<'a> {
    pub(crate) fn parse(protocol: &str, name: &'a str) -> Self {
        match name.parse() {
            Ok(state) if protocol == "TCP" => Self::Tcp(state),
            _ => Self::Other(name),
        }
    }

    /// The kernel's word for the state.
    #[must_use]
    pub fn name(self) -> &'a str {
        match self {
            Self::Tcp(state) => state.into(),
            Self::Other(name) => name,
        }
    }

    /// Whether a TCP or SCTP connection is established.
    pub(crate) fn is_established(self) -> bool {
        matches!(self, Self::Tcp(TcpState::Established) | Self::Other("ESTABLISHED"))
    }

    /// Whether a TCP or SCTP connection has ended. Without NAT, IPVS sees only the client's packets, and stops at `FIN_WAIT`.
    #[must_use]
    pub fn is_closed(self) -> bool {
        use TcpState::{Close, FinWait, LastAck, TimeWait};
        matches!(self, Self::Tcp(FinWait | TimeWait | LastAck | Close) | Self::Other("CLOSED"))
    }
}

impl fmt::Display for ConnectionState<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tcp_states_have_the_numbers_and_names_of_the_kernel() {
        let names =
            "NONE ESTABLISHED SYN_SENT SYN_RECV FIN_WAIT TIME_WAIT CLOSE CLOSE_WAIT LAST_ACK LISTEN SYNACK";
        assert_eq!(TcpState::VARIANTS.join(" "), names);
        for (number, name) in (0..).zip(names.split(' ')) {
            let state = ConnectionState::parse("TCP", name);
            assert_eq!(state, ConnectionState::Tcp(TcpState::from_repr(number).unwrap()));
            assert_eq!(state.name(), name);
        }
    }

    #[test]
    fn a_connection_is_half_open_from_its_creation_to_the_end_of_its_handshake() {
        let mut names = TcpState::VARIANTS.to_vec();
        names.retain(|name| name.parse::<TcpState>().unwrap().is_half_open());
        assert_eq!(names, ["NONE", "SYN_SENT", "SYN_RECV", "SYNACK"]);
    }

    #[test]
    fn other_states_keep_their_word() {
        for (protocol, name) in
            [("TCP", "ERR!"), ("TCP", "ASSURED"), ("SCTP", "ESTABLISHED"), ("UDP", "NONE")]
        {
            let state = ConnectionState::parse(protocol, name);
            assert_eq!(state, ConnectionState::Other(name));
            assert_eq!(format!("{state:<12}|"), format!("{name:<12}|"));
        }
    }
}
