//! keepalived and lvsd run the same file with the same failures. They have the same IPVS tables, the same VIPs on each director and the
//! same calls of scripts, or the import has a note about the difference.

mod pair;
mod scripts;

use harness::is_long_run;
use harness::three_directors::VIP;
use harness::wait::until;

use pair::Step::{
    MasterIsCutOff, MasterLosesOuterLink, MasterReturns, RealserverFails, RealserversReturn, ScriptFails,
    Start,
};
use pair::{OUTER, Pair, REALSERVERS, SECOND, State, Step};

const PREFERS_FIRST: &str = "@litsha21 priority 150";
const TCP_CHECK: &str = "TCP_CHECK {\nconnect_timeout 1\n}";
const SCRIPT: &str =
    "vrrp_script works {\nscript \"/usr/bin/test ! -e /proc/sys/net/ipv4/conf/broken\"\ninterval 2\n}\n";
const HOOKS: &str =
    "notify_master \"/bin/sh FILES/record up a&b\"\nnotify_backup \"/bin/sh FILES/record down\"";

#[derive(Clone, Copy)]
enum Aspect {
    Tables,
    Vips,
}

/// What differs after the last step, and a part of the note that says so.
#[derive(Clone, Copy)]
struct Noted {
    aspect: Aspect,
    note: &'static str,
}

/// The state without the aspect that may differ.
fn comparable(mut state: State, noted: Option<Noted>) -> State {
    match noted.map(|noted| noted.aspect) {
        Some(Aspect::Tables) => state.tables = State::default().tables,
        Some(Aspect::Vips) => state.vips = State::default().vips,
        None => {}
    }
    state
}

fn compare(text: &str, failures: &[Step], noted: Option<Noted>) {
    let steps = [&[Start], failures].concat();
    let mut keepalived = Pair::new(text);
    keepalived.start_keepalived();
    let mut states = Vec::new();
    for step in &steps {
        keepalived.take(*step);
        let state = keepalived.settled_state();
        assert_ne!(states.last(), Some(&state), "{step:?} has no effect on keepalived");
        states.push(state);
    }
    drop(keepalived);

    let mut lvsd = Pair::new(text);
    let report = lvsd.start_lvsd();
    for (index, (step, state)) in steps.iter().zip(&states).enumerate() {
        lvsd.take(*step);
        let noted = if index == failures.len() { noted } else { None };
        let expected = comparable(state.clone(), noted);
        until(&format!("after {step:?}, lvsd has {expected:#?}"), || {
            let actual = if index == failures.len() { lvsd.settled_state() } else { lvsd.state() };
            comparable(actual, noted) == expected
        });
    }
    // With equal priorities, either director can be the master.
    assert!(lvsd.master == 0 || !text.contains(PREFERS_FIRST));
    if let Some(Noted { note, .. }) = noted {
        assert!(report.contains(note), "{report}");
        assert_ne!(states.last(), Some(&lvsd.state()), "the note is needless");
    }
}

fn compare_in_long_run(text: &str, failures: &[Step], noted: Option<Noted>) {
    if is_long_run() {
        compare(text, failures, noted);
    }
}

fn instance(id: u8, address: &str, lines: &str) -> String {
    let interface = if address == OUTER { "eth1" } else { "eth0" };
    format!(
        "vrrp_instance v{id} {{\ninterface {interface}\nvirtual_router_id {id}\n{lines}\nvirtual_ipaddress {{\n{address}/24\n}}\n}}\n"
    )
}

/// The instance of [`VIP`], which prefers the first director.
fn preferred(lines: &str) -> String {
    instance(1, VIP, &format!("{PREFERS_FIRST}\n{lines}"))
}

/// A service by NAT. In `own`, the lines of each realserver, `ADDRESS` is its address.
fn service(address: &str, lines: &str, own: &str) -> String {
    let realservers = REALSERVERS
        .map(|server| format!("real_server {server} 80 {{\n{}\n}}\n", own.replace("ADDRESS", server)));
    format!(
        "virtual_server {address} 80 {{\nprotocol TCP\nlb_kind NAT\nlb_algo wrr\ndelay_loop 2\n{lines}\n{}}}\n",
        realservers.concat()
    )
}

#[test]
fn a_gateway_with_equal_priorities() {
    let text = instance(1, VIP, "") + &instance(2, OUTER, "") + &service(OUTER, "", TCP_CHECK);
    compare(
        &text,
        &[RealserverFails(0), MasterLosesOuterLink],
        Some(Noted { aspect: Aspect::Vips, note: "only one of their interfaces" }),
    );
}

#[test]
fn scripts_with_an_ampersand_and_a_private_file() {
    let check = "MISC_CHECK {\nmisc_path \"/bin/grep -qxF http://ADDRESS/?a=1&b=2 FILES/healthy\"\n}";
    let hooks = format!("{HOOKS}\nnotify_fault \"/bin/sh FILES/record down\"");
    let text = preferred(&hooks) + &service(VIP, "", check);
    compare(&text, &[RealserverFails(0), MasterIsCutOff], None);
}

#[test]
fn equal_priorities_on_two_interfaces() {
    let text = instance(1, VIP, "") + &instance(2, SECOND, "") + &instance(3, OUTER, "");
    compare_in_long_run(&text, &[MasterLosesOuterLink, MasterIsCutOff], None);
}

#[test]
fn each_director_has_its_own_vip() {
    let text = preferred("") + &instance(2, SECOND, "@litsha22 priority 150");
    compare_in_long_run(&text, &[MasterIsCutOff, MasterReturns], None);
}

#[test]
fn a_sync_group() {
    let text = preferred("")
        + &instance(2, OUTER, PREFERS_FIRST)
        + "vrrp_sync_group both {\ngroup {\nv1\nv2\n}\n}\n";
    compare_in_long_run(&text, &[MasterLosesOuterLink, MasterReturns], None);
}

#[test]
fn no_preemption() {
    let text = preferred("nopreempt") + &service(VIP, "", TCP_CHECK);
    compare_in_long_run(&text, &[MasterIsCutOff, MasterReturns], None);
}

#[test]
fn a_tracked_script_with_a_weight() {
    let text = SCRIPT.to_owned()
        + &preferred(&format!("{HOOKS}\ntrack_script {{\nworks weight -60\n}}"))
        + &instance(2, SECOND, PREFERS_FIRST);
    compare_in_long_run(&text, &[ScriptFails], None);
}

#[test]
fn a_tracked_script_without_a_weight() {
    let text = SCRIPT.to_owned() + &preferred(&format!("{HOOKS}\ntrack_script {{\nworks\n}}"));
    compare_in_long_run(&text, &[ScriptFails], None);
}

#[test]
fn one_script_for_all_states() {
    let group = "vrrp_sync_group both {\ngroup {\nv1\nv2\n}\nnotify \"/bin/sh FILES/record\"\n}\n";
    let text = preferred("") + &instance(2, SECOND, PREFERS_FIRST) + group;
    compare(&text, &[MasterIsCutOff, MasterReturns], None);
}

#[test]
fn a_sorry_server() {
    let text = preferred("") + &service(VIP, "sorry_server 192.168.71.222 80", TCP_CHECK);
    compare_in_long_run(&text, &[RealserverFails(0), RealserverFails(1), RealserversReturn], None);
}

#[test]
fn persistence_with_inhibited_realservers() {
    let lines = "persistence_timeout 50\npersistence_granularity 255.255.255.0\ninhibit_on_failure";
    let text = preferred("") + &service(VIP, lines, &format!("weight 3\nuthreshold 90\n{TCP_CHECK}"));
    compare_in_long_run(&text, &[RealserverFails(1), RealserversReturn], None);
}

#[test]
fn checks_only_from_the_vip() {
    let check = format!("TCP_CHECK {{\nconnect_timeout 1\nbindto {VIP}\n}}");
    let text = preferred("") + &service(VIP, "ha_suspend", &check);
    compare_in_long_run(
        &text,
        &[RealserverFails(0)],
        Some(Noted { aspect: Aspect::Tables, note: "ha_suspend" }),
    );
}

#[test]
fn one_packet_by_nat() {
    let text = preferred("") + &service(VIP, "ops", "").replace("TCP", "UDP");
    compare_in_long_run(&text, &[], Some(Noted { aspect: Aspect::Tables, note: "`one_packet` is ignored" }));
}
