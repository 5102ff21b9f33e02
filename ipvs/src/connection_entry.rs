//! Entries of the IPVS connection table, which `/proc/net/ip_vs_conn` lists in this format:
//!
//! ```text
//! Pro FromIP   FPrt ToIP     TPrt DestIP   DPrt State       Expires PEName PEData
//! TCP C000020A E45A C000020A 0050 7F000001 1F90 ESTABLISHED     897
//! UDP C000020A 0000 C000020A 13C4 7F000001 13C4 NONE             57 sip abc-123@host.example.org
//! ```

use std::net::{IpAddr, Ipv4Addr};

use crate::{ConnectionState, Endpoint};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionEntry<'a> {
    pub kind: &'a str,
    pub source: Endpoint,
    pub virtual_: Endpoint,
    pub destination: Endpoint,
    pub state: ConnectionState<'a>,
    pub expires: u32,
    /// The name and the data of a persistence engine. The data comes from the client, such as the Call-ID of SIP in any encoding.
    pub engine: Option<(&'a str, &'a [u8])>,
}

impl<'a> ConnectionEntry<'a> {
    #[must_use]
    pub fn parse(line: &'a str) -> Option<Self> {
        Self::parse_bytes(line.as_bytes())
    }

    #[must_use]
    pub fn parse_bytes(line: &'a [u8]) -> Option<Self> {
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        let mut word = || words.next().and_then(|word| str::from_utf8(word).ok());
        let kind = word()?;
        Some(Self {
            kind,
            source: endpoint(word()?, word()?)?,
            virtual_: endpoint(word()?, word()?)?,
            destination: endpoint(word()?, word()?)?,
            state: ConnectionState::parse(kind, word()?),
            expires: word()?.parse().ok()?,
            engine: word().zip(words.next()),
        })
    }
}

fn endpoint(address: &str, port: &str) -> Option<Endpoint> {
    let address: IpAddr = match address.parse() {
        Ok(address) => address,
        Err(_) => Ipv4Addr::from_bits(u32::from_str_radix(address, 16).ok()?).into(),
    };
    Endpoint::new(address, u16::from_str_radix(port, 16).ok()?).ok()
}
