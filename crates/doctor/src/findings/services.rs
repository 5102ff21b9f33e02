//! What the configuration and the status show about services.

use config::{Config, VirtualService};
use ipvs::ServiceId;
use kernel::Host;
use status::{Code, Finding, RealserverState, Service, Status};
use support::object::Object;

use super::edit;

/// Finds a scheduler that selects the same realserver for all clients.
pub(crate) fn scheduler(config: &Config, service: &VirtualService) -> Option<Finding> {
    if service.realservers.len() <= 1 {
        return None;
    }
    let scheduler = service.definition.scheduler.as_str();
    let criterion = match (scheduler, service.first_ids.first()?) {
        // Firewall-mark services are exempt, since their packets can have many destination addresses.
        ("dh" | "lblc" | "lblcr", ServiceId::Address { .. }) => {
            "the destination, which is the VIP for all clients"
        }
        ("fo", _) => "the highest weight",
        _ => return None,
    };
    let what = format!(
        "the scheduler {scheduler} selects by {criterion}; write scheduler = \"wlc\" unless you want that"
    );
    Some(Code::SchedulerUsesOneRealserver.finding(
        Object::Service(service.name.to_string()),
        what,
        edit(config),
    ))
}

/// Whether this director may be dropping the replies to health checks through VIPs: no such check passes, and conntrack or `rp_filter` is
/// in use.
#[must_use]
pub fn doubts_paths(config: &Config, status: &Status, host: &Host) -> bool {
    // A strict `rp_filter` accepts replies from a VIP on that VIP's interface, so only other interfaces matter.
    let mut without_vips =
        host.interfaces.iter().filter(|interface| config.vips.iter().all(|vip| vip.interface != **interface));
    let is_filtering = host.sysctl("netfilter/nf_conntrack_count").is_some_and(|count| count > 0)
        || without_vips.any(|interface| host.of_interface(interface, "rp_filter") == Some(1));
    is_filtering && !status.services.iter().any(Service::has_working_path)
}

/// One finding that replaces the reports of realservers unreachable through the VIP, while this director may be dropping their replies.
pub(crate) fn unverified_paths(config: &Config, status: &Status, host: &Host) -> Option<Finding> {
    let mut realservers = status.services.iter().flat_map(|service| &service.realservers);
    let has_broken_path = realservers
        .any(|realserver| realserver.state == RealserverState::Up && realserver.broken_path().is_some());
    if !has_broken_path || !doubts_paths(config, status, host) {
        return None;
    }
    let what = "no realserver answers through a VIP; either all of them lack the VIP, or this director drops \
                their answers";
    Some(Code::PathsUnverified.finding("host", what, "lvsd doctor"))
}

/// Reports a burst of SYNs. It is no fault of the director or of a realserver, so it changes no exit status.
pub(crate) fn syn_burst(service: &Service) -> Option<Finding> {
    let half_open = service.syn_burst_connections?;
    let what = format!(
        "a burst of SYNs has left about {half_open} half-open connections; docs/runbooks/overload.md has remedies"
    );
    let command = "tcpdump -ni any -c 50 'tcp[tcpflags] & (tcp-syn|tcp-ack) = tcp-syn or (ip6 proto 6 and ip6[53] & 18 = 2)'";
    Some(Code::SynBurst.finding(Object::Service(service.name.clone()), what, command))
}
