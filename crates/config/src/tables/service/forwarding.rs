//! `forward` and `tunnel`: how packets reach a realserver.

use std::num::NonZeroU16;

use ipvs::{Encapsulation, Forward, GreChecksum, GueChecksum};
use strum::{Display, IntoStaticStr, VariantArray};

use crate::reading::section::{At, Schema, Section};
use crate::reading::value;
use crate::report::Reported;

const TUNNEL: Schema = Schema {
    title: "tunnel",
    help: "write tunnel = { type = \"gue\", port = 6080 }",
    keys: &["type", "port", "checksum"],
};

const METHODS: [(&str, Method); 3] = [("nat", Method::Nat), ("dr", Method::Dr), ("tun", Method::Tun)];
const GUE_CHECKSUMS: [(&str, GueChecksum); 3] =
    [("none", GueChecksum::None), ("full", GueChecksum::Full), ("remote", GueChecksum::Remote)];
const GRE_CHECKSUMS: [(&str, GreChecksum); 2] = [("none", GreChecksum::None), ("full", GreChecksum::Full)];

/// How packets reach a realserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Method {
    Nat,
    Dr,
    Tun,
    /// The realserver is this machine.
    Local,
}

/// The forwarding of a service or a realserver. A realserver inherits what it does not set from its service.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Forwarding {
    pub(crate) method: Option<Method>,
    pub(crate) tunnel: Option<At<Encapsulation>>,
}

impl Forwarding {
    pub(crate) fn read(section: &Section<'_>) -> Result<Self, Reported> {
        let method = section.optional("forward", value::word(&METHODS));
        let tunnel = section.get("tunnel").map(|value| {
            let table = section.open(&TUNNEL, value)?;
            tunnel(&table).map(|encapsulation| At { value: encapsulation, span: table.span })
        });
        section.not_misspelt("forward")?;
        Ok(Self { method: method?, tunnel: tunnel.transpose()? })
    }
}

/// Combines a method and its tunnel. IPIP is the default tunnel.
pub(crate) fn forward(method: Method, tunnel: Option<At<Encapsulation>>) -> Forward {
    match method {
        Method::Nat => Forward::Masquerade,
        Method::Dr => Forward::Route,
        Method::Local => Forward::Local,
        Method::Tun => Forward::Tunnel(tunnel.map_or(Encapsulation::Ipip, |at| at.value)),
    }
}

#[derive(Clone, Copy, PartialEq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
enum TunnelType {
    Ipip,
    Gue,
    Gre,
}

fn tunnel(section: &Section<'_>) -> Result<Encapsulation, Reported> {
    let kind = section.required("type", TUNNEL.help, value::variant::<TunnelType>);
    let port = section.optional_at("port", value::port);
    let kind = kind?;
    let port = port?;
    if let Some(port) = port
        && kind != TunnelType::Gue
    {
        let what = "only a gue tunnel has a port";
        return Err(section.problems.add(port.span, what, "remove it, or use type = \"gue\""));
    }
    match kind {
        TunnelType::Ipip => {
            section.optional("checksum", value::word(&[("none", ())]))?;
            Ok(Encapsulation::Ipip)
        }
        TunnelType::Gue => {
            let checksum = section.optional("checksum", value::word(&GUE_CHECKSUMS));
            let Some(port) = port.and_then(|port| NonZeroU16::new(port.value)) else {
                return Err(section
                    .missing("port", "add the realserver's UDP port for the gue tunnel, as in port = 6080"));
            };
            Ok(Encapsulation::Gue { port, checksum: checksum?.unwrap_or(GueChecksum::None) })
        }
        TunnelType::Gre => {
            let checksum = section.optional("checksum", value::word(&GRE_CHECKSUMS))?;
            Ok(Encapsulation::Gre { checksum: checksum.unwrap_or(GreChecksum::None) })
        }
    }
}
