//! The cached IPVS table.

use std::collections::BTreeSet;

use ipvs::{Connection, Op, Scheduler, Service, ServiceId};

use crate::test_network::enter_new_network;
use crate::{Kernel, KernelChange, Linux};

#[test]
#[ignore = "needs the lab's kernel"]
fn a_poll_finds_drift_and_keeps_the_changes_made_meanwhile() {
    enter_new_network();
    let [own, foreign]: [ServiceId; 2] = ["fwmark 1", "fwmark 2"].map(|id| id.parse().unwrap());
    let add = |id| vec![Op::AddService(id, Service::new(Scheduler::none()))];
    let mut kernel = Linux::open().unwrap();
    kernel.observe(&BTreeSet::new()).unwrap();
    Connection::open().unwrap().apply(&add(foreign)).unwrap();

    let mut poll = kernel.begin_poll().unwrap();
    poll.run();
    let applied = kernel.apply(&[KernelChange::Table(add(own))]).actual.unwrap();
    assert_eq!(applied.table.keys().collect::<Vec<_>>(), [&own], "a change reads only its services");
    assert_eq!(kernel.has_changed(Some(poll)), Ok(true));
    let state = kernel.observe_host(&BTreeSet::new()).unwrap();
    assert_eq!(state.table.keys().collect::<Vec<_>>(), [&own, &foreign]);
}
