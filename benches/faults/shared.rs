//! The faults that last, or that hit several nodes together.

use std::hint::black_box;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use common::failover::packet_filter;
use nix::sys::signal::Signal;
use nix::unistd::gettid;

use crate::faults::Fault;
use crate::machine::Machine;
use crate::network::{ip, links};
use crate::site::Site;

const SHORT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(10);

pub(crate) const FAULTS: &[(&str, Fault)] = &[
    ("stall", Fault::shared("no daemon gets the processor for 0.6 s", stall_briefly)),
    (
        "long-stall",
        Fault::shared("no daemon gets the processor for 3 s", |site| stall(&site.machines(), SHORT)),
    ),
    ("peers-stall", Fault::shared("standby and witness get no processor for 3 s", stall_peers)),
    ("pause", Fault::shared("all machines have stood still for 1.5 s", |_| {}).after(pause_all_machines)),
    ("restart", Fault::shared("all daemons restart together", |site| restart_together(site.machines()))),
    ("rolling", Fault::shared("witness, standby and owner restart in turn", restart_in_turn)),
    ("peers-restart", Fault::shared("witness and standby restart in turn", restart_peers)),
    ("crash", Fault::shared("all daemons crash once", |site| Machine::crash_all(&mut site.machines()))),
    ("crash-loop", Fault::shared("all daemons crash each second, for 10 s", crash_each_second)),
    ("dead", Fault::shared("all daemons are dead for 10 s", kill_all)),
    ("firewall", Fault::shared("a firewall drops all heartbeats for 10 s", filter_all_heartbeats)),
    ("flush", Fault::shared("nft flush ruleset on all nodes", flush_rules)),
    ("switch", Fault::shared("no node has a carrier for 3 s", cut_all_cables)),
    ("readdress", Fault::shared("all nodes lose their addresses, and get their own again", flush_addresses)),
    (
        "typo",
        Fault::shared("both directors restart with a typing error in the file", restart_with_typing_error),
    ),
    (
        "ipv6",
        Fault::shared("IPv6 is off on both directors for 6 s, and the owner restarts", turn_ipv6_off)
            .with_ipv6(),
    ),
];

fn stall(machines: &[&mut Machine], time: Duration) {
    for machine in machines {
        machine.signal(Signal::SIGSTOP);
    }
    sleep(time);
    for machine in machines {
        machine.signal(Signal::SIGCONT);
    }
}

fn stall_briefly(site: &mut Site) {
    stall(&site.machines(), Duration::from_millis(600));
}

fn stall_peers(site: &mut Site) {
    stall(&Vec::from_iter(&mut site.peers), SHORT);
}

/// Occupies the guest's only processor with the highest priority, while the clock runs on.
fn pause_all_machines(_: &mut Site) {
    let spin = || {
        let status = Command::new("chrt").args(["--fifo", "--pid", "99", &gettid().to_string()]).status();
        assert!(status.is_ok_and(|status| status.success()), "no real-time priority");
        let end = Instant::now() + Duration::from_millis(1500);
        while Instant::now() < end {
            // The emulator is slow at reading the clock.
            for round in 0..10_000 {
                black_box(round);
            }
        }
    };
    thread::spawn(spin).join().expect("the thread ends");
}

fn restart_together(mut machines: Vec<&mut Machine>) {
    for machine in &machines {
        machine.begin_restart();
    }
    thread::scope(|scope| {
        for machine in &mut machines {
            scope.spawn(|| {
                machine.until_ended();
                machine.start_daemon();
            });
        }
    });
}

fn restart_peers(site: &mut Site) {
    for peer in site.peers.iter_mut().rev() {
        peer.restart();
    }
}

fn restart_in_turn(site: &mut Site) {
    restart_peers(site);
    site.owner.restart();
}

fn crash_each_second(site: &mut Site) {
    let start = Instant::now();
    for second in 1..=LONG.as_secs() {
        Machine::crash_all(&mut site.machines());
        sleep(Duration::from_secs(second).saturating_sub(start.elapsed()));
    }
}

fn kill_all(site: &mut Site) {
    for machine in site.machines() {
        machine.signal(Signal::SIGKILL);
    }
    for machine in site.machines() {
        machine.until_ended();
    }
    sleep(LONG);
    for machine in site.machines() {
        machine.start_daemon();
    }
}

fn filter_all_heartbeats(site: &mut Site) {
    for machine in site.machines() {
        packet_filter::drop_heartbeats(&machine.node);
    }
    sleep(LONG);
    for machine in site.machines() {
        packet_filter::accept_heartbeats(&machine.node);
    }
}

fn flush_rules(site: &mut Site) {
    for machine in site.machines() {
        machine.node.run(["nft", "flush", "ruleset"]);
    }
}

fn cut_all_cables(site: &mut Site) {
    let cables: Vec<_> =
        site.machines().iter().flat_map(|machine| [machine.node.eth(0), machine.node.eth(1)]).collect();
    for cable in &cables {
        cable.cut();
    }
    sleep(SHORT);
    for cable in &cables {
        cable.restore();
    }
}

fn flush_addresses(site: &mut Site) {
    for (index, machine) in site.machines().into_iter().enumerate() {
        let [own, _] = links(index);
        // The flush fails on an owner that restores its VIP faster than `ip` repeats its deletions.
        machine.node.run(["sh", "-c", "ip -4 address flush dev eth0 || true"]);
        ip(&machine.node, &format!("address add {own}/24 dev eth0"));
    }
}

fn restart_with_typing_error(site: &mut Site) {
    for director in site.directors() {
        director.edit_file(|file| file + "wieght = 2\n");
    }
    restart_together(site.directors());
}

fn turn_ipv6_off(site: &mut Site) {
    let set_off = |site: &mut Site, value| {
        for director in site.directors() {
            director.node.set_sysctl("ipv6/conf/all/disable_ipv6", value);
        }
    };
    let start = Instant::now();
    set_off(site, "1");
    sleep(Duration::from_secs(2));
    site.owner.restart();
    sleep(Duration::from_secs(6).saturating_sub(start.elapsed()));
    set_off(site, "0");
}
