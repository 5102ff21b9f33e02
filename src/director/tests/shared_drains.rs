//! The drains that another director reports.

use failover::BootTime;

use super::*;
use crate::model::SharedDrain;

fn drain() -> SharedDrain {
    let service: ServiceId = "tcp 192.0.2.1:80".parse().unwrap();
    let realserver: Endpoint = "10.0.0.2:80".parse().unwrap();
    let deadline = BootTime::now() + Duration::from_secs(3600);
    SharedDrain { service, realserver, forward: Forward::Masquerade, deadline }
}

#[tokio::test]
async fn the_end_of_a_report_keeps_a_realserver_whose_copies_have_arrived_since_the_last_count() {
    let drain = drain();
    let SharedDrain { service, realserver, .. } = drain;
    for has_copies in [true, false] {
        let machine = Machine::new();
        let mut director = machine.start(&[(1, &[1])]).await.unwrap();
        let has_realserver = || machine.table()[&service].destinations.contains_key(&realserver);
        director.reconciler.follow_shared_drains([drain].iter());
        assert!(has_realserver());

        if has_copies {
            machine.kernel.world().actual.connections.insert((service, realserver), 4);
        }
        director.reconciler.follow_shared_drains([].iter());
        // A VIP that arrives makes the director compare the kernel again, with the counts that it has.
        let services: Vec<_> = director.config.services.iter().collect();
        director.reconciler.update(&services, director.realservers.health().decisions(), Cause::Drift);
        assert_eq!(has_realserver(), has_copies);
        assert_eq!(machine.kinds().contains(&Kind::DrainEnded), !has_copies);
    }
}

#[tokio::test]
async fn failing_counts_at_the_end_of_a_report_do_not_postpone_the_repair() {
    let machine = Machine::new();
    let mut director = machine.start(&[(1, &[1])]).await.unwrap();
    let Director { reconciler, config, realservers, .. } = &mut director;
    let decisions = realservers.health().decisions();
    reconciler.follow_shared_drains([drain()].iter());

    machine.kernel.world().failing_reads = usize::MAX;
    reconciler.on_timeout(Instant::now() + DRAIN_CHECK, config, decisions);
    let retry = Instant::now() + RETRY;
    reconciler.follow_shared_drains([].iter());
    assert!(reconciler.has_error());

    machine.kernel.world().failing_reads = 0;
    reconciler.on_timeout(retry, config, decisions);
    assert!(!reconciler.has_error());
}
