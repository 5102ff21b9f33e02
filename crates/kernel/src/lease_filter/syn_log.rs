//! The latest SYNs that have arrived for leased addresses: `syns` in `lease_filter.c`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use aya::maps::{Array, MapData};
use failover::BootTime;

use crate::bpf;

const RING_LENGTH: usize = 128;
/// The size of `struct syn`, and of the position at the start of `struct ring`, in bytes.
const SYN_SIZE: usize = 48;
const POSITION_SIZE: usize = 8;

#[derive(Clone, Copy, Debug)]
pub struct Syn {
    pub at: BootTime,
    pub client: SocketAddr,
    pub service: SocketAddr,
}

pub struct SynLog(Array<MapData, [u8; POSITION_SIZE + RING_LENGTH * SYN_SIZE]>);

impl fmt::Debug for SynLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SynLog")
    }
}

impl SynLog {
    /// Like the leases, the log stays until the process ends.
    pub(super) fn leak(map: MapData) -> io::Result<&'static Self> {
        Ok(Box::leak(Box::new(Self(bpf::typed(map)?))))
    }

    pub fn read(&self, is_recent: impl Fn(BootTime) -> bool) -> io::Result<Vec<Syn>> {
        let mut syns = Vec::new();
        for ring in self.0.iter() {
            let ring = ring.map_err(bpf::io_error)?;
            let (entries, _) = ring[POSITION_SIZE..].as_chunks();
            // A ring fills from its start.
            syns.extend(entries.iter().map_while(parse).filter(|syn| is_recent(syn.at)));
        }
        Ok(syns)
    }
}

/// Returns `None` for an entry that was never used.
fn parse(entry: &[u8; SYN_SIZE]) -> Option<Syn> {
    let (time, rest) = entry.split_first_chunk()?;
    let (is_ipv4, flow) = rest.split_first_chunk()?;
    let [client, service] =
        if u32::from_ne_bytes(*is_ipv4) == 0 { ends::<16>(flow)? } else { ends::<4>(flow)? };
    let nanoseconds = u64::from_ne_bytes(*time);
    (nanoseconds > 0).then(|| Syn {
        at: BootTime::from_origin(Duration::from_nanos(nanoseconds)),
        client,
        service,
    })
}

/// Reads two addresses of `N` bytes and two ports.
fn ends<const N: usize>(flow: &[u8]) -> Option<[SocketAddr; 2]>
where
    IpAddr: From<[u8; N]>,
{
    let (source, rest) = flow.split_first_chunk::<N>()?;
    let (destination, rest) = rest.split_first_chunk::<N>()?;
    let (source_port, rest) = rest.split_first_chunk()?;
    let destination_port = rest.first_chunk()?;
    Some([
        SocketAddr::new(IpAddr::from(*source), u16::from_be_bytes(*source_port)),
        SocketAddr::new(IpAddr::from(*destination), u16::from_be_bytes(*destination_port)),
    ])
}
