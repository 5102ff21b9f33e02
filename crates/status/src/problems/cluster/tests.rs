//! The problems of a cluster.

use super::*;
use crate::problems::ProblemStarts;
use crate::sample::{before, now, rich};
use crate::{Finding, Policy};

const FILE: &str = "/etc/lvsd/lvsd.toml";

/// A cluster without problems. `litsha22` is in standby, and `litsha21` owns all VIPs.
fn without_problems() -> (Cluster, Vec<Vip>) {
    let status = rich();
    let mut cluster = status.cluster.unwrap();
    let mut vips = status.vips;
    for node in &mut cluster.nodes {
        node.state = NodeState::Online;
        node.not_ready = None;
        node.faults.clear();
        node.config_match = Some(true);
        node.realservers_match = Some(true);
        node.cib_match = Some(true);
        for link in &mut node.links {
            link.state = LinkState::Up;
        }
    }
    cluster.nodes[1].state = NodeState::Standby;
    for vip in &mut vips {
        vip.owner = Some("litsha21".into());
        vip.mine = false;
        vip.conflicts.clear();
    }
    (cluster, vips)
}

fn cluster_problems(cluster: &Cluster, vips: &[Vip], is_witness: bool) -> Vec<Finding> {
    let none = ProblemStarts::default();
    let mut list = ProblemList::new(&none, now());
    list.cluster(cluster, vips, is_witness, FILE);
    list.problems
}

fn problems(cluster: &Cluster, vips: &[Vip]) -> Vec<String> {
    let problems = cluster_problems(cluster, vips, false);
    let line = |it: &Finding| format!("{} {}: {}", it.severity.into_str(), it.object, it.what);
    problems.iter().map(line).collect()
}

#[test]
fn a_witness_without_a_quorum_has_no_vips_to_release() {
    let (mut cluster, _) = without_problems();
    cluster.quorate = false;
    cluster.votes = 1;
    let problems = cluster_problems(&cluster, &[], true);
    assert_eq!(problems[0].what, "this node has no quorum (1 of 3 nodes heard, 2 needed)");
}

type Change = fn(&mut Cluster, &mut Vec<Vip>);

#[test]
#[expect(clippy::too_many_lines, reason = "a table")]
fn each_problem_is_reported_once() {
    let table: [(&str, Change, &[&str]); 16] = [
        ("a node in standby", |_, _| {}, &[]),
        (
            "a different document",
            |cluster, _| cluster.nodes[1].cib_match = Some(false),
            &["degraded node litsha22: it has version 0.3.0 of the cluster document, which differs \
               from this director's; that document holds what operators have set, such as standby and \
               pinned VIPs"],
        ),
        ("a node that has left", |cluster, _| cluster.nodes[1].state = NodeState::Left, &[]),
        (
            "a witness with faults",
            |cluster, _| {
                cluster.nodes[2].faults = [("web".into(), "it".into())].into();
                cluster.nodes[2].not_ready = Some("it".into());
            },
            &[],
        ),
        ("an unsafe configuration", |cluster, _| cluster.risks = vec!["two may answer".into()], &[]),
        (
            "no quorum",
            |cluster, vips| {
                cluster.quorate = false;
                cluster.votes = 1;
                cluster.policy = Policy::Stop;
                vips[0].owner = None;
            },
            &["critical cluster: this node has no quorum (1 of 3 nodes heard, 2 needed), so it \
               releases its VIPs"],
        ),
        (
            "a dead node",
            |cluster, _| {
                cluster.nodes[1].state = NodeState::Dead;
                cluster.nodes[1].links[0].state = LinkState::Down;
                cluster.nodes[1].links[1].state = LinkState::Down;
            },
            &["degraded node litsha22: the node is dead: it is silent on all links"],
        ),
        (
            "a link that is down",
            |cluster, _| cluster.nodes[1].links[1].state = LinkState::Down,
            &["degraded link 2 to litsha22: the link is down: litsha22 is not heard on 192.168.69.202"],
        ),
        (
            "a different file",
            |cluster, _| cluster.nodes[1].config_match = Some(false),
            &["degraded node litsha22: its configuration file differs from this director's"],
        ),
        (
            "other realservers",
            |cluster, _| cluster.nodes[1].realservers_match = Some(false),
            &["degraded node litsha22: it has found other realservers in DNS or in a file than this \
               director"],
        ),
        (
            "a different deadtime",
            |cluster, _| cluster.nodes[1].deadtime_match = Some(false),
            &["degraded node litsha22: its deadtime differs from this director's; use the same \
               configuration on both"],
        ),
        (
            "a node that is not ready",
            |cluster, _| cluster.nodes[0].not_ready = Some("its checks know nothing".into()),
            &["degraded node litsha21: the node is not ready to take over VIPs, because its checks \
               know nothing"],
        ),
        (
            "two faults with the same reason",
            |cluster, _| {
                cluster.nodes[0].faults =
                    [("web".into(), "no carrier".into()), ("mail".into(), "no carrier".into())].into();
            },
            &["degraded node litsha21: the node cannot take over vip mail, web, because no carrier"],
        ),
        (
            "a vip without an owner",
            |_, vips| {
                vips[0].owner = None;
                vips[0].obstacles = [("litsha22".into(), "it is in standby".into())].into();
            },
            &[
                "critical vip web: the VIP has no owner: litsha21 can own it; litsha22 cannot own it, because it is in standby",
            ],
        ),
        (
            "a full disk",
            |cluster, _| cluster.storage_error = Some("vote.json: No space left on device".into()),
            &["degraded state: lvsd cannot write the cluster's state to disk, so this director cannot \
               store new votes or commands: vote.json: No space left on device"],
        ),
        (
            "a cluster thread that does not respond",
            |cluster, _| cluster.age_seconds = 3.0,
            &["critical cluster: the thread that exchanges heartbeats does not respond; see the log"],
        ),
    ];
    for (name, change, expected) in table {
        let (mut cluster, mut vips) = without_problems();
        change(&mut cluster, &mut vips);
        assert_eq!(problems(&cluster, &vips), expected, "{name}");
    }
}

#[test]
fn a_problem_starts_when_it_is_first_detected() {
    let (mut cluster, vips) = without_problems();
    cluster.nodes[0].config_match = Some(false);
    let none = ProblemStarts::default();
    let mut first = ProblemList::new(&none, before(60));
    first.cluster(&cluster, &vips, false, FILE);
    cluster.nodes[0].deadtime_match = Some(false);
    let mut second = ProblemList::new(&first.starts, now());
    second.cluster(&cluster, &vips, false, FILE);
    assert_eq!(second.problems.iter().map(|it| it.since).collect::<Vec<_>>(), [before(60), now()]);
}

#[test]
fn suggested_commands_pass_paths_and_interfaces_unchanged() {
    const ODD: &str = "a$(echo)'\"; b";
    let (mut cluster, _) = without_problems();
    cluster.nodes[1].config_match = Some(false);
    let mut vips = rich().vips;
    for vip in &mut vips {
        vip.interface = ODD.into();
    }
    let none = ProblemStarts::default();
    let mut list = ProblemList::new(&none, now());
    list.cluster(&cluster, &vips, false, ODD);
    let programs = r#"ssh() { shift; eval "$*"; }; cat() { echo "$1"; }; diff() { read -r it; echo "$it$1"; }; arping() { echo "$4"; }"#;
    for (part, times) in [("| diff", 2), ("arping", 1)] {
        let command = &list.problems.iter().find(|it| it.command.contains(part)).expect(part).command;
        let output =
            std::process::Command::new("sh").arg("-c").arg(format!("{programs}; {command}")).output();
        assert_eq!(String::from_utf8(output.unwrap().stdout).unwrap(), ODD.repeat(times) + "\n", "{command}");
    }
}

#[test]
fn too_few_voters_are_reported_with_the_next_step() {
    // (nodes, voters, whether there is a tie-break, the end of the problem)
    let table = [
        (
            1,
            1,
            false,
            Some(
                "there is no failover yet, because only litsha21 votes; let another director and a witness \
                 join",
            ),
        ),
        (1, 1, true, Some("votes; let another director join")),
        (2, 1, false, Some("votes; let a witness or another director join")),
        (3, 1, false, Some("once they are up to date and all nodes hear each other")),
        (2, 2, false, Some("no majority; let a witness or another director join")),
        (2, 2, true, None),
        (3, 3, false, None),
    ];
    for (nodes, voters, has_tie_break, expected) in table {
        let (mut cluster, vips) = without_problems();
        cluster.nodes.truncate(nodes);
        cluster.voters = Some(voters);
        cluster.tie_break = has_tie_break.then(|| "ping".into());
        let found = problems(&cluster, &vips).concat();
        assert!(expected.map_or(found.is_empty(), |end| found.ends_with(end)), "{nodes}, {voters}: {found}");
    }
}

#[test]
fn unfinished_changes_of_members_are_problems() {
    let (mut cluster, vips) = without_problems();
    cluster.missing_voters = vec!["new".into()];
    cluster.nodes[1].retiring = true;
    let found = problems(&cluster, &vips);
    assert!(found[0].starts_with("degraded node new: the node has a vote"), "{found:?}");
    assert!(
        found[1].starts_with("degraded node litsha22: the removal of the node has not finished"),
        "{found:?}"
    );
}

#[test]
fn ssh_takes_no_node_for_an_option() {
    for state in [NodeState::Online, NodeState::Dead] {
        let (mut cluster, vips) = without_problems();
        let node = &mut cluster.nodes[1];
        node.name = "-lb".into();
        node.state = state;
        node.realservers_match = Some(false);
        node.cib_match = Some(false);

        let mut problems = cluster_problems(&cluster, &vips, false);
        problems.retain(|problem| problem.command.starts_with("ssh "));
        assert!(!problems.is_empty(), "{state:?}");
        for Finding { command, .. } in problems {
            assert!(command.starts_with("ssh -- -lb "), "{command}");
        }
    }
}
