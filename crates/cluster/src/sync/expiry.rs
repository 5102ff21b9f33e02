//! Names the clients of dead realservers, and removes their connections from the mirror when the kernel ends them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use failover::BootTime;
use ipvs::{Protocol, ServiceId};
use kernel::mirror::{Established, Found, Request};
use kernel::{Destinations, KernelState};

use super::Context;
use super::mirror::{Entry, Target};

pub(super) async fn answer(context: Arc<Context>, request: Request) {
    // The master daemon keeps its last records for two seconds. If the flush fails, `watch_daemons` or a stream reports the cause.
    let is_flushed = context.owned().is_empty() || context.flush().await.unwrap_or_default();
    match request {
        Request::Find(destinations, reply) => {
            let connections = find(&context, &destinations).await;
            let is_complete =
                is_flushed && destinations.iter().all(|(service, _)| is_confirmed(&context, *service));
            let _ = reply.send(Found { connections, is_complete });
        }
        Request::Forget(destinations) => forget(&context, &destinations).await,
        Request::Doubt(destinations) => {
            let addresses: BTreeSet<_> =
                destinations.iter().map(|(service, _)| address_of(&context, *service)).collect();
            // The firewall mark of another program can belong to any address.
            context.feed.doubt(|address| addresses.contains(&Some(*address)) || addresses.contains(&None));
        }
    }
}

fn is_confirmed(context: &Context, service: ServiceId) -> bool {
    address_of(context, service).is_some_and(|address| context.feed.is_confirmed(&[address].into()))
}

fn address_of(context: &Context, service: ServiceId) -> Option<IpAddr> {
    match service {
        ServiceId::Address { endpoint, .. } => Some(endpoint.address()),
        ServiceId::Mark { .. } => context.inputs.borrow().marks.get(&service).map(|group| group.address),
    }
}

/// A service for all ports or with a mark can have the same realserver as the service of the target.
fn belongs_to(target: &Target, destinations: &Destinations, kernel: &KernelState) -> bool {
    let bound_to = target
        .destinations()
        .find(|candidate| destinations.contains(candidate) || kernel.has_destination(*candidate));
    bound_to.is_some_and(|destination| destinations.contains(&destination))
}

fn targets(context: &Context, destinations: &Destinations) -> BTreeSet<Target> {
    let kernel = Arc::clone(&context.inputs.borrow().kernel);
    let all = context.feed.mirror().targets().into_keys();
    all.filter(|target| belongs_to(target, destinations, &kernel)).collect()
}

async fn find(context: &Context, destinations: &Destinations) -> Vec<Established> {
    let targets = targets(context, destinations);
    let groups: BTreeSet<_> = targets.iter().map(|target| target.group).collect();
    let mut cursor =
        context.feed.mirror().cursor(|group| group.protocol == Some(Protocol::Tcp) && groups.contains(group));
    let mut found = Vec::new();
    let mut collect = |entry: Entry<'_>| {
        if entry.fields().is_open() && targets.contains(entry.target()) {
            found.extend(Established::of(&entry.fields()));
        }
    };
    while context.feed.visit(&mut cursor, &mut collect).await {}
    found
}

async fn forget(context: &Context, destinations: &Destinations) {
    let kernel = Arc::clone(&context.inputs.borrow().kernel);
    let realservers: BTreeSet<_> = destinations.iter().map(|(_, realserver)| realserver.address()).collect();
    let ended_at = BootTime::now();
    context.feed.uncounted.remember(ended_at, targets(context, destinations));

    // A realserver that returns at once has new connections before the cursor is at its end.
    let keeps = |entry: &Entry<'_>| {
        let target = entry.target();
        entry.observed() > ended_at
            || !realservers.contains(&target.realserver.ip())
            || !belongs_to(target, destinations, &kernel)
    };
    let mut cursor = context.feed.mirror().cursor(|_| true);
    while !cursor.is_at_end() {
        let mut clients = Vec::new();
        context.feed.mirror().retain(&mut cursor, ended_at, |entry| {
            if keeps(&entry) {
                return true;
            }
            let fields = entry.fields();
            if fields.is_tcp() && fields.is_open() {
                clients.extend(Established::of(&fields));
            }
            false
        });
        context.ended.remember(ended_at, clients);
        tokio::task::yield_now().await;
    }
}
