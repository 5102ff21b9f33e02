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
            (service.definition.one_packet, service.one_packet_obstacle) = (false, Some(obstacle));
        }
    }
}

/// The index of each service that would lose answers, with a server that is reached by NAT.
fn obstacles(services: &[VirtualService], sections: &[Section<'_>]) -> Vec<(usize, Endpoint)> {
    let uses = LazyCell::new(|| {
        let mut uses = BTreeMap::<_, usize>::new();
        services.iter().flat_map(udp_destinations).for_each(|it| *uses.entry(it).or_default() += 1);
        uses
    });
    // With the engine for SIP, IPVS finds the service of an answer by the realserver's address and port (`ip_vs_new_conn_out`).
    let translates_answers = |service: &VirtualService| {
        service.definition.persistence.as_ref().is_some_and(|it| it.engine.is_some())
            && !service.source_nat
            && service.marks.is_empty()
            && udp_destinations(service).all(|it| it.port() != 0 && uses.get(&it) == Some(&1))
    };
    let affected = services.iter().zip(sections).enumerate().filter(|(_, (it, section))| {
        it.definition.one_packet
            && !(it.ids.is_empty()
                || section.raw_text("one_packet") == Some(ALWAYS)
                || translates_answers(it))
    });
    affected.filter_map(|(index, (it, _))| Some((index, by_nat(&it.realservers, it.fallback)?))).collect()
}

fn udp_destinations(service: &VirtualService) -> impl Iterator<Item = Endpoint> {
    let all = service.servers().flat_map(|(server, _)| service.destinations(server));
    all.filter(|(id, it)| {
        matches!(id, ServiceId::Address { protocol: Protocol::Udp, .. }) && id.family() == it.family()
    })
    .map(|(_, it)| it)
}
