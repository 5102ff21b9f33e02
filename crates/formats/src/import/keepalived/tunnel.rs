//! The options of `lvs_method TUN`.

use std::num::NonZeroU16;

use ipvs::{Encapsulation, GreChecksum, GueChecksum};

/// Reads `[type ipip|gue|gre] [port NUMBER] [nocsum|csum|remcsum]`. After an error, keepalived uses IPIP.
pub(super) fn read(options: &[String]) -> Result<Encapsulation, String> {
    let mut kind = "ipip";
    let mut port: Option<NonZeroU16> = None;
    let mut checksum = "nocsum";
    let mut words = options.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "type" => kind = words.next().unwrap_or_default(),
            "port" => {
                let number = words.next().and_then(|number| number.parse().ok());
                port = Some(number.ok_or("`port` needs a number from 1 to 65535")?);
            }
            "nocsum" | "csum" | "remcsum" => checksum = word,
            _ => return Err(format!("{word:?} is not an option of a tunnel")),
        }
    }

    match (kind, port, checksum) {
        ("ipip", None, "nocsum") => Ok(Encapsulation::Ipip),
        ("gre", None, "nocsum") => Ok(Encapsulation::Gre { checksum: GreChecksum::None }),
        ("gre", None, "csum") => Ok(Encapsulation::Gre { checksum: GreChecksum::Full }),
        ("gue", Some(port), "csum") => Ok(Encapsulation::Gue { port, checksum: GueChecksum::Full }),
        ("gue", Some(port), "remcsum") => Ok(Encapsulation::Gue { port, checksum: GueChecksum::Remote }),
        ("gue", Some(port), _) => Ok(Encapsulation::Gue { port, checksum: GueChecksum::None }),
        _ => Err("it knows only `type ipip`, `type gre [csum]` and `type gue port NUMBER [csum|remcsum]`"
            .to_owned()),
    }
}
