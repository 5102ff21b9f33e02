//! Finds the objects that the arguments of `lvsd status` name.

use std::net::{IpAddr, SocketAddr};

use anyhow::{bail, ensure};
use clap::ValueEnum as _;
use lvsd::config::text::{nearest, operand};
use lvsd::status::explain::{Subject, SubjectKind};
use lvsd::status::{Status, Vip};

use super::realservers;
use crate::cli::names;

/// The most typing errors in a name for which the right one is suggested.
const MAX_TYPOS: usize = 2;

/// Reads `NAME`, `ADDRESS`, `SERVICE REALSERVER`, or the arguments of `lvsd explain`. With several words, a subject may not exist.
pub(super) fn subjects(status: &Status, words: &[String]) -> anyhow::Result<Vec<Subject>> {
    let kind = words.first().and_then(|word| SubjectKind::from_str(word, false).ok());
    match (kind, words) {
        (_, [name]) => of_any_kind(status, name),
        (Some(SubjectKind::Realserver), [_, name]) => {
            Ok(realservers(status, &names::realserver(None, name.clone())?))
        }
        (Some(kind), [_, name]) => Ok(vec![Subject { kind, name: name.clone() }]),
        (None, [service, name]) | (Some(SubjectKind::Realserver), [_, service, name]) => {
            Ok(realservers(status, &names::realserver(Some(service.clone()), name.clone())?))
        }
        _ => bail!("name only one object, as in `lvsd status http` or `lvsd status http/web1`"),
    }
}

fn of_any_kind(status: &Status, name: &str) -> anyhow::Result<Vec<Subject>> {
    let kinds = [SubjectKind::Node, SubjectKind::Vip, SubjectKind::Service];
    let mut subjects = kinds.map(|kind| Subject { kind, name: name.to_owned() }).to_vec();
    subjects.extend(realservers(status, &names::realserver(None, name.to_owned())?));
    subjects.retain(|subject| status.explain(subject, status.generated_at).is_some());
    if subjects.is_empty() {
        subjects = at_address(status, name);
    }
    ensure!(
        !subjects.is_empty(),
        "there is no service, realserver, VIP or node {name:?}; {}",
        advice_for_unknown(status, name)
    );
    Ok(subjects)
}

/// The services at an address with a port, or the VIP that has an address.
fn at_address(status: &Status, text: &str) -> Vec<Subject> {
    if let Ok(wanted) = text.parse::<SocketAddr>() {
        let services =
            status.services.iter().filter(|service| service.endpoints().any(|endpoint| endpoint == wanted));
        return services
            .map(|service| Subject { kind: SubjectKind::Service, name: service.name.clone() })
            .collect();
    }
    let Some(wanted) = without_prefix(text) else { return Vec::new() };
    let has_address = |vip: &&Vip| vip.addresses.iter().any(|net| net.addr() == wanted);
    let owned = status.vips.iter().filter(has_address).map(|vip| &vip.name);
    let routed = status.routed_vips.iter().filter(|vip| vip.addresses.contains(&wanted)).map(|vip| &vip.name);
    owned.chain(routed).map(|name| Subject { kind: SubjectKind::Vip, name: name.clone() }).collect()
}

fn without_prefix(address: &str) -> Option<IpAddr> {
    address.split('/').next()?.parse().ok()
}

fn advice_for_unknown(status: &Status, name: &str) -> String {
    let nodes = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
    let mut known: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();
    known.extend(status.vips.iter().map(|vip| vip.name.as_str()));
    known.extend(status.routed_vips.iter().map(|vip| vip.name.as_str()));
    for service in &status.services {
        known.push(&service.name);
        known.extend(service.realservers.iter().map(|realserver| realserver.name.as_str()));
    }
    if status.is_witness() {
        "a witness knows only nodes and VIPs, which `lvsd status` lists".to_owned()
    } else if name == status.node {
        "this director is in no cluster, so run `lvsd status` without a name".to_owned()
    } else if let Some(similar) = nearest(name, known, MAX_TYPOS) {
        format!("did you mean `lvsd status {}`?", operand(&similar))
    } else {
        "`lvsd status --all` lists them".to_owned()
    }
}
