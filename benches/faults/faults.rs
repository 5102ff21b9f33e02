//! The faults, which are the rows of the table. `shared` and `disks` have those that last or hit several nodes, and `pairs` those that
//! divide two machines.

use common::failover::packet_filter;
use common::failover::realserver::VIP;
use nix::sys::signal::Signal;

use crate::machine::OnDisk;
use crate::network::{Uplink, ip};
use crate::site::Site;

#[derive(Clone, Copy)]
pub(crate) struct Fault {
    pub(crate) description: &'static str,
    pub(crate) uplink: Uplink,
    /// Whether the VIP also has an IPv6 address, which no client uses.
    pub(crate) has_ipv6: bool,
    pub(crate) on_disk: OnDisk,
    /// What happens just before the first request.
    pub(crate) cause: fn(&mut Site),
    /// What happens while the client sends its requests. Without this, only the measured program repairs anything.
    pub(crate) course: Option<fn(&mut Site)>,
}

impl Fault {
    pub(crate) const fn new(description: &'static str, cause: fn(&mut Site)) -> Self {
        Self {
            description,
            uplink: Uplink::Single,
            has_ipv6: false,
            on_disk: OnDisk::Nothing,
            cause,
            course: None,
        }
    }

    pub(crate) const fn shared(description: &'static str, course: fn(&mut Site)) -> Self {
        Self { course: Some(course), ..Self::new(description, |_| {}) }
    }

    pub(crate) const fn is_shared(self) -> bool {
        self.course.is_some()
    }

    pub(crate) const fn after(self, cause: fn(&mut Site)) -> Self {
        Self { cause, ..self }
    }

    const fn with_bond(self) -> Self {
        Self { uplink: Uplink::Bond, ..self }
    }

    pub(crate) const fn with_ipv6(self) -> Self {
        Self { has_ipv6: true, ..self }
    }

    pub(crate) const fn with_disks(self, on_disk: OnDisk) -> Self {
        Self { on_disk, ..self }
    }

    /// Shared faults last for up to 10 s, and a start can take 5 s more.
    pub(crate) const fn requests(self) -> u16 {
        if self.is_shared() { 200 } else { 150 }
    }
}

pub(crate) const FAULTS: [(&str, Fault); 15] = [
    ("power", Fault::new("the owner loses power", |site| site.owner.power_off())),
    ("carrier", Fault::new("the VIP's interface loses its carrier", cut_cable)),
    ("vlan", Fault::new("the owner's switch port loses its VLAN", |site| site.owner.node.eth(0).loss(100))),
    ("bond", Fault::new("the active member of a bond loses its carrier", cut_cable).with_bond()),
    ("route", Fault::new("another program deletes the VIP's route", delete_route)),
    ("address", Fault::new("another program deletes the address", delete_address)),
    ("one-link", Fault::new("the owner's heartbeats are lost in the VIP's network", filter_one_link)),
    ("heartbeats", Fault::new("all heartbeats of the owner are lost", filter_all_links)),
    ("stop", Fault::new("the daemon gets SIGTERM", |site| site.owner.stop_daemon())),
    ("freeze", Fault::new("the daemon gets SIGSTOP", |site| site.owner.signal(Signal::SIGSTOP))),
    ("kill", Fault::new("the daemon gets SIGKILL", |site| site.owner.signal(Signal::SIGKILL))),
    ("program", Fault::new("the owner's server ends", |site| site.owner.stop_server())),
    ("deaf-router", Fault::new("power, and the router ignores gratuitous ARP", power_off_with_deaf_router)),
    ("no-ping", Fault::new("power, and the router ignores pings", power_off_without_pings)),
    ("alone", Fault::new("all nodes except the owner lose power", power_off_peers)),
];

fn cut_cable(site: &mut Site) {
    site.owner.node.eth(0).cut();
}

fn delete_route(site: &mut Site) {
    ip(&site.owner.node, "route delete default");
}

fn delete_address(site: &mut Site) {
    ip(&site.owner.node, &format!("address delete {VIP}/24 dev eth0"));
}

fn filter_one_link(site: &mut Site) {
    packet_filter::drop_heartbeats_on(&site.owner.node, "eth0");
}

fn filter_all_links(site: &mut Site) {
    packet_filter::drop_heartbeats(&site.owner.node);
}

fn power_off_with_deaf_router(site: &mut Site) {
    site.network.router.set_sysctl("ipv4/conf/eth0/drop_gratuitous_arp", "1");
    site.owner.power_off();
}

fn power_off_without_pings(site: &mut Site) {
    site.network.router.set_sysctl("ipv4/icmp_echo_ignore_all", "1");
    site.owner.power_off();
}

fn power_off_peers(site: &mut Site) {
    for peer in &site.peers {
        peer.power_off();
    }
}
