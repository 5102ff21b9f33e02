//! Reads from the connection table whether realservers answer new clients. A client completes a TCP handshake only after an answer, so
//! this also works for direct routing, where no answer passes the director.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use ipvs::{ConnectionEntry, ConnectionState, TcpState};
use kernel::{KernelState, client_connections};

/// Half of what [`client_connections`] reads. An old connection just behind the end of the first sample must not look new.
const LATER_ENTRIES: usize = 5000;
/// IPVS keeps a half-open connection for 60 s. With fewer seconds left than these, the answer is more than a second late.
const OVERDUE_BELOW: u32 = 59;
/// A single half-open connection at each port can be a port scan.
const MIN_UNANSWERED: usize = 2;
/// Clients are lost with this many unanswered handshakes for each complete one. With `sloppy_tcp`, a stray segment looks complete.
const LOSS_RATIO: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clients {
    /// A realserver answers most of its new clients.
    Served,
    /// Earlier clients have got answers, and nearly all new clients get none.
    Lost,
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Begun,
    Unanswered,
    Complete,
    /// With direct routing and tunnels, IPVS accepts a reset only after the handshake.
    Reset,
}

struct Handshake {
    client: SocketAddr,
    vip: SocketAddr,
    realserver: IpAddr,
    stage: Stage,
}

impl Handshake {
    /// `None` for other protocols and for persistence templates.
    fn of(entry: &ConnectionEntry<'_>) -> Option<Self> {
        if entry.kind != "TCP" || entry.source.port() == 0 {
            return None;
        }
        Some(Self {
            client: entry.source.into(),
            vip: entry.virtual_.into(),
            realserver: entry.destination.address(),
            stage: match entry.state {
                ConnectionState::Tcp(state) if state.is_half_open() => {
                    if entry.expires >= OVERDUE_BELOW {
                        Stage::Begun
                    } else {
                        Stage::Unanswered
                    }
                }
                ConnectionState::Tcp(TcpState::Close) => Stage::Reset,
                _ => Stage::Complete,
            },
        })
    }
}

/// A sample of the connection table.
pub(super) struct Handshakes(Vec<Handshake>);

impl Handshakes {
    pub(super) fn first(kernel: &KernelState) -> Self {
        Self(client_connections(kernel, |entry| Handshake::of(&entry)).collect())
    }

    pub(super) fn later(kernel: &KernelState) -> Self {
        let entries = client_connections(kernel, |entry| Some(Handshake::of(&entry)));
        Self(entries.take(LATER_ENTRIES).flatten().collect())
    }

    /// With NAT, the refusal of a closed port leaves the same state as the reset of a served client.
    pub(super) fn count_resets_as_unanswered(&mut self) {
        for handshake in self.0.iter_mut().filter(|handshake| handshake.stage == Stage::Reset) {
            handshake.stage = Stage::Unanswered;
        }
    }

    /// Judges the clients that a service has sent to these realservers since the `first` sample.
    pub(super) fn since(
        &self,
        first: &Self,
        is_service: impl Fn(SocketAddr) -> bool,
        realservers: &BTreeSet<IpAddr>,
    ) -> Clients {
        let of_service = || first.0.iter().filter(|handshake| is_service(handshake.vip));
        let was_served =
            of_service().any(|handshake| matches!(handshake.stage, Stage::Complete | Stage::Reset));
        let earlier: BTreeSet<_> = of_service().map(|handshake| (handshake.client, handshake.vip)).collect();

        // The complete handshakes of each realserver, minus its unanswered ones.
        let mut balances: BTreeMap<IpAddr, i32> = BTreeMap::new();
        let mut answered = 0;
        let mut unanswered_by_port: BTreeMap<SocketAddr, usize> = BTreeMap::new();
        for Handshake { client, vip, realserver, stage } in &self.0 {
            if !is_service(*vip) || !realservers.contains(realserver) || earlier.contains(&(*client, *vip)) {
                continue;
            }
            let balance = balances.entry(*realserver).or_default();
            match stage {
                Stage::Begun => {}
                Stage::Unanswered => {
                    *balance -= 1;
                    *unanswered_by_port.entry(*vip).or_default() += 1;
                }
                Stage::Complete | Stage::Reset => {
                    *balance += 1;
                    answered += 1;
                }
            }
        }

        let unanswered = unanswered_by_port.into_values().max().unwrap_or_default();
        if balances.values().any(|balance| *balance > 0) {
            Clients::Served
        } else if was_served && unanswered >= MIN_UNANSWERED.max(LOSS_RATIO * answered) {
            Clients::Lost
        } else {
            Clients::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each entry has the client's port, the state, and the seconds left.
    fn sample(entries: &[&str]) -> Handshakes {
        let handshakes = entries.iter().filter_map(|entry| {
            let (port, state) = entry.split_once(' ').unwrap();
            let line = format!("TCP C6336401 000{port} C0000201 0050 C000020A 0050 {state}");
            Handshake::of(&ConnectionEntry::parse(&line).unwrap())
        });
        Handshakes(handshakes.collect())
    }

    fn judge(first: &[&str], later: &[&str]) -> Clients {
        sample(later).since(&sample(first), |vip| vip.port() == 80, &[IpAddr::from([192, 0, 2, 10])].into())
    }

    #[test]
    fn only_new_connections_tell_whether_clients_are_served() {
        let old = "1 ESTABLISHED 900";
        let waiting = ["2 SYN_RECV 57", "3 SYN_RECV 58"];
        let closed = "4 FIN_WAIT 119";
        assert_eq!(judge(&[old], &[old]), Clients::Unknown);
        assert_eq!(judge(&[old], &[old, closed]), Clients::Served);
        assert_eq!(judge(&[old], &waiting), Clients::Lost);
        assert_eq!(judge(&[], &waiting), Clients::Unknown);
        assert_eq!(judge(&[old], &[waiting[0], "3 SYN_RECV 59"]), Clients::Unknown);
        assert_eq!(judge(&[old], &[waiting[0], waiting[1], closed]), Clients::Unknown);
        assert_eq!(judge(&waiting, &[waiting[0], waiting[1], closed]), Clients::Served);
        assert_eq!(judge(&["4 SYN_RECV 59"], &[closed]), Clients::Unknown);

        let mut crowd = vec![waiting[0]; LOSS_RATIO];
        crowd.push(closed);
        assert_eq!(judge(&[old], &crowd), Clients::Lost);
    }
}
