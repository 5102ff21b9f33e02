//! A link between a node and a switch. Tests can cut, delay or impair it.

use std::{
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::{namespace::Namespace, process::succeed};

/// Faults affect both directions, unless their name says otherwise.
pub struct Link {
    ends: [End; 2],
    impairment: Mutex<Impairment>,
}

/// One end of the link. The first is the port of the switch.
pub(super) struct End {
    pub(super) namespace: Arc<Namespace>,
    pub(super) name: String,
}

#[derive(Default)]
struct Impairment {
    delay: Duration,
    loss_percent: u8,
    loses_reception: bool,
}

impl Link {
    pub(super) fn new(port: End, interface: End) -> Self {
        Self { ends: [port, interface], impairment: Mutex::default() }
    }

    /// Cuts the link. The node's interface loses its carrier.
    pub fn cut(&self) {
        let [port, _] = &self.ends;
        port.namespace.rtnl.set_down(&port.name);
    }

    /// Restores the link, without delay and loss.
    pub fn restore(&self) {
        self.plug_in();
        self.impair(|impairment| *impairment = Impairment::default());
    }

    /// Gives the node's interface its carrier back.
    pub fn plug_in(&self) {
        let [port, _] = &self.ends;
        port.namespace.rtnl.set_up(&port.name);
    }

    /// Drops all packets on their way to the node.
    pub fn lose_reception(&self) {
        self.impair(|impairment| impairment.loses_reception = true);
    }

    /// The switch passes nothing between isolated ports.
    pub fn set_isolated(&self, is_isolated: bool) {
        let [port, _] = &self.ends;
        let mut ip = Command::new("ip");
        ip.args([
            "link",
            "set",
            &port.name,
            "type",
            "bridge_slave",
            "isolated",
            if is_isolated { "on" } else { "off" },
        ]);
        succeed(&port.namespace.enter(|| ip.output()), &ip);
    }

    /// Delays every packet in both directions.
    pub fn delay(&self, delay: Duration) {
        self.impair(|impairment| impairment.delay = delay);
    }

    /// Drops this percentage of packets in both directions. The carrier stays.
    pub fn loss(&self, percent: u8) {
        self.impair(|impairment| impairment.loss_percent = percent);
    }

    fn impair(&self, change: impl FnOnce(&mut Impairment)) {
        let mut impairment = self.impairment.lock().expect("the lock is not poisoned");
        let before = impairment.is_none();
        change(&mut impairment);
        if before && impairment.is_none() {
            return;
        }
        let delay = format!("{}us", impairment.delay.as_micros());
        let to_node = if impairment.loses_reception { 100 } else { impairment.loss_percent };
        for (End { namespace, name }, percent) in self.ends.iter().zip([to_node, impairment.loss_percent]) {
            let loss = format!("{percent}%");
            let mut tc = Command::new("tc");
            if impairment.is_none() {
                tc.args(["qdisc", "del", "dev", name, "root"]);
            } else {
                tc.args(["qdisc", "replace", "dev", name, "root", "netem", "limit", "10000"]);
                tc.args(["delay", &delay, "loss", &loss]);
            }
            succeed(&namespace.enter(|| tc.output()), &tc);
        }
    }
}

impl Impairment {
    fn is_none(&self) -> bool {
        self.delay.is_zero() && self.loss_percent == 0 && !self.loses_reception
    }
}
