//! The owner of a floating address in a pair without services or monitors: its work and its memory while nothing happens.

use std::thread::sleep;
use std::time::Duration;

use common::Outcome;
use common::failover::daemon::{NAMES, Program, write};
use common::process::{anonymous, resident, total_processor_time, with_descendants};
use harness::director::write_keys;
use harness::network::{Lab, Node};
use harness::wait::until;

use crate::Line;

const VIP: &str = "192.0.2.205";
const GATEWAY: &str = "192.0.2.1";
const SETTLING: Duration = Duration::from_secs(20);
const IDLE_SECONDS: u32 = 20;

struct Usage {
    work_per_second: Duration,
    resident: u64,
    anonymous: u64,
}

pub(crate) fn idle() -> Outcome<Vec<Line>> {
    let ours = measure(Program::Lvsd, &lvsd_file())?;
    let by_default = measure(Program::Keepalived, &keepalived_file("1"))?;
    let equal = measure(Program::Keepalived, &keepalived_file("0.2"))?;
    Ok(vec![
        Line::new(
            "idle owner per second, default heartbeats",
            ours.work_per_second,
            by_default.work_per_second,
        ),
        Line::new("the same with heartbeats every 200 ms", ours.work_per_second, equal.work_per_second),
        Line::bytes("resident bytes of all processes", ours.resident, by_default.resident),
        Line::bytes("the same without pages of files", ours.anonymous, by_default.anonymous),
    ])
}

fn measure(program: Program, file: &str) -> Outcome<Usage> {
    let lab = Lab::new();
    let switch = lab.switch();
    let _gateway = lab.node("gateway").link(&switch, &format!("{GATEWAY}/24"));
    let nodes = [0, 1].map(|index| lab.node(NAMES[index]).link(&switch, &format!("{}/24", address(index))));
    let daemons = nodes.each_ref().map(|node| {
        write_keys(node);
        write(node, if program == Program::Lvsd { "lvsd.toml" } else { "keepalived.conf" }, file);
        program.spawn(node)
    });
    until("one director has the VIP", || owner(&nodes).is_some());
    sleep(SETTLING);

    let first_owner = owner(&nodes).ok_or("the VIP has no single owner")?;
    let processes = with_descendants(daemons[first_owner].id());
    let before = total_processor_time(&processes)?;
    sleep(Duration::from_secs(IDLE_SECONDS.into()));
    let work = total_processor_time(&processes)?.saturating_sub(before);
    if owner(&nodes) != Some(first_owner) {
        return Err("the VIP has moved".into());
    }
    Ok(Usage {
        work_per_second: work / IDLE_SECONDS,
        resident: processes.iter().copied().map(resident).sum::<Outcome<_>>()?,
        anonymous: processes.iter().copied().map(anonymous).sum::<Outcome<_>>()?,
    })
}

fn owner(nodes: &[Node; 2]) -> Option<usize> {
    match nodes.each_ref().map(|node| node.has_address("eth0", VIP)) {
        [true, false] => Some(0),
        [false, true] => Some(1),
        _ => None,
    }
}

fn address(index: usize) -> String {
    format!("192.0.2.{}", 21 + index)
}

fn lvsd_file() -> String {
    let node = |index: usize| format!("{{ name = '{}', links = ['{}'] }}", NAMES[index], address(index));
    let nodes = [0, 1].map(node).join(", ");
    format!(
        "[cluster]\nname = 'web'\nnodes = [{nodes}]\ntie_break = {{ gateway = '{GATEWAY}' }}\n\
         [[vip]]\nname = 'web'\naddresses = ['{VIP}/24']\ninterface = 'eth0'\n"
    )
}

fn keepalived_file(interval: &str) -> String {
    format!(
        "vrrp_instance web {{\n  version 3\n  interface eth0\n  virtual_router_id 51\n  advert_int {interval}\n  \
         virtual_ipaddress {{\n    {VIP}/24\n  }}\n}}\n"
    )
}
