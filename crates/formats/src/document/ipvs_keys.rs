//! The settings of IPVS as keys of `lvsd.toml`.

use ipvs::{Encapsulation, Forward, GreChecksum, GueChecksum, Netmask, Timeouts};

use super::{Keys, Value};

pub(crate) fn scheduling(keys: &mut Keys, settings: &ipvs::Service) {
    keys.set("scheduler", settings.scheduler.as_str());
    let flags = settings.flag_names();
    // Without the key, a hashing scheduler would get the flag for a fallback.
    if !flags.is_empty() || settings.can_fall_back() {
        keys.set("flags", flags.into_iter().collect::<Value>());
    }
    if let Some(persistence) = &settings.persistence {
        keys.set("persistent", format!("{}s", persistence.timeout.as_seconds()));
        keys.set_if_some("engine", persistence.engine.as_ref().map(ipvs::EngineName::as_str));
        match settings.netmask {
            Netmask::Host => {}
            Netmask::V4(mask) => keys.set("netmask", mask.to_string()),
            Netmask::V6(prefix) => keys.set("netmask", u32::from(prefix)),
        }
    }
    if settings.one_packet {
        keys.set("one_packet", true);
    }
}

pub(crate) fn forwarding(keys: &mut Keys, forward: Forward) {
    let method = match forward {
        Forward::Masquerade => "nat",
        Forward::Tunnel(_) => "tun",
        Forward::Route | Forward::Local | Forward::Bypass => "dr",
    };
    keys.set("forward", method);
    let (kind, port, checksum) = match forward {
        Forward::Tunnel(Encapsulation::Gue { port, checksum }) => {
            let checksum = match checksum {
                GueChecksum::None => None,
                GueChecksum::Full => Some("full"),
                GueChecksum::Remote => Some("remote"),
            };
            ("gue", Some(port.get()), checksum)
        }
        Forward::Tunnel(Encapsulation::Gre { checksum }) => {
            ("gre", None, (checksum == GreChecksum::Full).then_some("full"))
        }
        _ => return,
    };
    let tunnel = Keys::default().with("type", kind).with_some("port", port).with_some("checksum", checksum);
    keys.set("tunnel", tunnel);
}

/// Sets the IPVS timeouts of `[host]`. A timeout of 0 is omitted, which leaves the kernel's value unchanged.
pub(crate) fn timeouts(keys: &mut Keys, Timeouts { tcp, tcp_fin, udp }: Timeouts) {
    for (key, seconds) in [("tcp_timeout", tcp), ("tcp_fin_timeout", tcp_fin), ("udp_timeout", udp)] {
        keys.set_if_some(key, (seconds != 0).then(|| format!("{seconds}s")));
    }
}
