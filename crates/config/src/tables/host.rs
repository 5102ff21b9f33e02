//! `[host]`: system settings of this machine.

use ipvs::Timeouts;
use toml::de::DeValue;

use super::nat::{Traffic, masquerade};
use crate::reading::section::{Schema, Section};
use crate::reading::value;
use crate::report::{Fault, Reported};

const HOST: Schema = Schema {
    title: "[host]",
    help: "write [host], with its keys on the lines below",
    keys: &[
        "ip_forward",
        "send_redirects",
        "masquerade",
        "conntrack",
        "notrack",
        "keep_source",
        "conn_reuse_mode",
        "expire_nodest_conn",
        "prepare_realserver",
        "tcp_timeout",
        "tcp_fin_timeout",
        "udp_timeout",
        "tcx",
    ],
};

/// The sysctls and other system settings of this machine. lvsd chooses the value of each setting that is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// `net.ipv4.ip_forward` and `net.ipv6.conf.all.forwarding`.
    pub ip_forward: Option<bool>,
    /// `net.ipv4.conf.*.send_redirects` of the interfaces in use.
    pub send_redirects: Option<bool>,
    /// The traffic to masquerade: its source address is rewritten to the address of the outgoing interface.
    pub masquerade: Vec<Traffic>,
    /// Whether to set `net.ipv4.vs.conntrack` even without `source_nat`. Plain NAT needs it behind a stateful firewall.
    pub conntrack: Option<bool>,
    /// Whether direct routing and tunnels bypass conntrack.
    pub notrack: Option<bool>,
    /// Whether plain NAT keeps the client's address despite source NAT rules of other programs.
    pub keep_source: Option<bool>,
    /// `net.ipv4.vs.conn_reuse_mode`.
    pub conn_reuse_mode: Option<u32>,
    /// `net.ipv4.vs.expire_nodest_conn`.
    pub expire_nodest_conn: Option<bool>,
    /// Whether lvsd sets up a director that is also a realserver by direct routing.
    pub prepare_realserver: Option<bool>,
    /// The IPVS connection timeouts in seconds. A timeout of 0 leaves the kernel's value unchanged.
    pub timeouts: Timeouts,
    /// Whether the filter that enforces leases is attached by tcx. By default, only beside another program's tcx filter.
    pub tcx: Option<bool>,
}

pub(crate) fn host(root: &Section<'_>) -> Result<Host, Reported> {
    let Some(section) = root.table("host", &HOST)? else {
        return Ok(Host::default());
    };
    let ip_forward = section.optional("ip_forward", value::boolean);
    let send_redirects = section.optional("send_redirects", value::boolean);
    let masquerade = masquerade(&section);
    let conntrack = section.optional("conntrack", value::boolean);
    let notrack = section.optional("notrack", value::boolean);
    let keep_source = section.optional("keep_source", value::boolean);
    let conn_reuse_mode = section.optional("conn_reuse_mode", value::integer(0..=3));
    let expire_nodest_conn = section.optional("expire_nodest_conn", value::boolean);
    let prepare_realserver = section.optional("prepare_realserver", value::boolean);
    let tcp_timeout = section.optional("tcp_timeout", timeout);
    let tcp_fin_timeout = section.optional("tcp_fin_timeout", timeout);
    let udp_timeout = section.optional("udp_timeout", timeout);
    let tcx = section.optional("tcx", value::boolean);

    Ok(Host {
        ip_forward: ip_forward?,
        send_redirects: send_redirects?,
        masquerade: masquerade?,
        conntrack: conntrack?,
        notrack: notrack?,
        keep_source: keep_source?,
        conn_reuse_mode: conn_reuse_mode?,
        expire_nodest_conn: expire_nodest_conn?,
        prepare_realserver: prepare_realserver?,
        timeouts: Timeouts {
            tcp: tcp_timeout?.unwrap_or_default(),
            tcp_fin: tcp_fin_timeout?.unwrap_or_default(),
            udp: udp_timeout?.unwrap_or_default(),
        },
        tcx: tcx?,
    })
}

/// Reads an IPVS timeout in seconds. The kernel accepts at most 2^31 - 1 jiffies, which is just over 24 days at HZ=1000.
fn timeout(value: &DeValue<'_>) -> Result<u32, Fault> {
    value::duration_between("1s", "24d")(value)?;
    value::seconds(value).map_err(|fault| Fault::new(fault.what, "round it, for example to \"2s\""))
}
