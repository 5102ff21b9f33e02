//! `one_packet` by NAT. IPVS keeps no connection entry for such datagrams, and usually cannot translate their answers.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use ipvs::{Endpoint, Protocol, ServiceId};

use super::VirtualService;
use super::realservers::by_nat;
use super::scheduling::ALWAYS;
use crate::reading::section::Section;

pub(super) fn ignore_where_answers_are_lost(services: &mut [VirtualService], sections: &[Section<'_>]) {
    for (index, obstacle) in obstacles(services, sections) {
        if let Some(service) = services.get_mut(index) {
            service.definition.one_packet = false;
            service.one_packet_obstacle = Some(obstacle);
        }
    }
}

/// The index of each service that would lose answers, with a server that is reached by NAT.
fn obstacles(services: &[VirtualService], sections: &[Section<'_>]) -> Vec<(usize, Endpoint)> {
    let uses = LazyCell::new(|| count_udp_destinations(services));
    // With the engine for SIP, IPVS finds the service of an answer by the realserver's address and port (`ip_vs_new_conn_out`).
    let translates_answers = |service: &VirtualService| {
        let has_engine =
            service.definition.persistence.as_ref().is_some_and(|persistence| persistence.engine.is_some());
        let is_unambiguous = |server: Endpoint| server.port() != 0 && uses.get(&server) == Some(&1);
        has_engine
            && !service.source_nat
            && service.marks.is_empty()
            && udp_destinations(service).all(is_unambiguous)
    };

    let mut obstacles = Vec::new();
    for (index, (service, section)) in services.iter().zip(sections).enumerate() {
        if !service.definition.one_packet || service.ids.is_empty() {
            continue;
        }
        if section.raw_text("one_packet") == Some(ALWAYS) || translates_answers(service) {
            continue;
        }
        if let Some(server) = by_nat(&service.realservers, service.fallback) {
            obstacles.push((index, server));
        }
    }
    obstacles
}

/// How many IPVS services for UDP have each destination.
fn count_udp_destinations(services: &[VirtualService]) -> BTreeMap<Endpoint, usize> {
    let mut counts = BTreeMap::new();
    for destination in services.iter().flat_map(udp_destinations) {
        *counts.entry(destination).or_default() += 1;
    }
    counts
}

fn udp_destinations(service: &VirtualService) -> impl Iterator<Item = Endpoint> {
    let destinations = service.servers().flat_map(|(server, _)| service.destinations(server));
    destinations
        .filter(|(id, endpoint)| {
            matches!(id, ServiceId::Address { protocol: Protocol::Udp, .. })
                && id.family() == endpoint.family()
        })
        .map(|(_, endpoint)| endpoint)
}
