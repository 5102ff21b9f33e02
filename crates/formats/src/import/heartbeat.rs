//! Imports `ha.cf`, `haresources` and `authkeys` of Heartbeat.

mod haresources;

use failover::keys::KeyRing;

use super::directive::{Block, Directive};
use super::draft::{Affinity, Draft, Node};
use super::ldirectord::{self, is_ldirectord};
use super::machine::Machine;
use super::source::{Error, Source};
use super::unread::Vocabulary;

/// The default UDP port for heartbeats, in both Heartbeat and lvsd.
const DEFAULT_PORT: u16 = 694;

const VOCABULARY: Vocabulary = Vocabulary {
    converted: "node, ping, udpport, auto_failback, nice_failback",
    idle: &[],
    unsupported: &[
        (
            "keepalive, warntime, deadtime, initdead",
            "lvsd replaces a dead director after one second; [cluster] has this key, with a unit",
        ),
        (
            "ucast, ucast6, bcast, mcast, mcast6, serial, baud",
            "heartbeats use only `links`: for a second network, add an address to each --node, after a comma",
        ),
        ("ping_group, ping6, hbaping", "each host counts by itself: name them with --ping ADDRESS"),
        ("deadping", "a ping host counts as missing after three failures, 2 s apart"),
        (
            "autojoin",
            "a node that joins by itself would change the majority: name all with --node NAME=ADDRESS",
        ),
        (
            "watchdog, stonith, stonith_host",
            "lvsd restarts no machine; the kernel drops the traffic of a VIP when its lease has ended",
        ),
        ("respawn, failfast", "lvsd starts no such program: use a unit of systemd"),
        ("crm, pacemaker", "the resources of Pacemaker are not in these files: use `lvsd import cib`"),
        ("include", "import this file as well"),
    ],
    harmless: &[("logfile, debugfile", "lvsd writes to the journal; see also `lvsd events`")],
    needless: &[
        (
            "realtime, rtprio, autojoin none, crm no, crm off, crm false, pacemaker no, pacemaker off",
            "lvsd does this by itself",
        ),
        (
            "compression, compression_threshold, traditional_compression, msgfmt, hopfudge, apiauth, coredumps, conn_logd_time, uuidfrom, \
             use_logd, logfacility, debug",
            "They concern only the processes of Heartbeat",
        ),
    ],
};

pub(super) fn read(sources: &[Source], machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    let of_kind = |kind| sources.iter().filter(move |source| FileKind::of(source) == kind);
    let mut setup = haresources::Setup {
        stays: false,
        has_ha_cf: of_kind(FileKind::HaCf).next().is_some(),
        has_ldirectord: of_kind(FileKind::Ldirectord).next().is_some(),
    };
    for source in of_kind(FileKind::HaCf) {
        let file = parse(source);
        nodes(&file, machine, draft)?;
        ping_hosts(&file, machine, draft);
        draft.cluster.set_if_some("port", file.number::<u16>("udpport").filter(|port| *port != DEFAULT_PORT));
        setup.stays |= stays(&file);
        VOCABULARY.report(&file, draft);
    }
    for source in of_kind(FileKind::Authkeys) {
        match KeyRing::parse(&source.text) {
            Ok(_) => {
                draft.comments.insert("Copy the file authkeys of Heartbeat to /etc/lvsd.");
            }
            Err(error) => draft.notes.add(&source.at(0), "keys", format!("lvsd refuses them: {error}")),
        }
    }
    draft.affinity = Affinity::Node;
    for source in of_kind(FileKind::Haresources) {
        haresources::read(source, setup, machine, draft)?;
    }
    ldirectord::read(of_kind(FileKind::Ldirectord), machine, draft)?;
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileKind {
    HaCf,
    Haresources,
    Authkeys,
    Ldirectord,
}

impl FileKind {
    /// Recognises a file by its name, or a differently named ldirectord.cf by its content.
    fn of(source: &Source) -> Self {
        let has = |name| source.file_name().contains(name);
        if has("haresources") {
            Self::Haresources
        } else if has("authkeys") {
            Self::Authkeys
        } else if is_ldirectord(source) {
            Self::Ldirectord
        } else {
            Self::HaCf
        }
    }
}

/// Parses `ha.cf`. Heartbeat separates words by blanks or commas, and ignores their case.
fn parse(source: &Source) -> Block {
    let directive = |(at, line): (_, &str)| {
        let content = line.split('#').next().unwrap_or_default().to_lowercase();
        let words = content
            .split(|character: char| character.is_whitespace() || character == ',')
            .filter(|word| !word.is_empty());
        let directive = Directive::new(at, words.map(str::to_owned).collect(), " ");
        if directive.name().is_empty() { None } else { Some(directive) }
    };
    source.lines().filter_map(directive).collect()
}

fn nodes(file: &Block, machine: &Machine, draft: &mut Draft) -> Result<(), Error> {
    let peers = || file.iter().filter(|line| line.name() == "ucast");
    for line in file.all("node") {
        for name in line.words_from(1) {
            if draft.has_node(name) {
                continue;
            }
            // Ignore loopback addresses, to which Debian maps the host's own name.
            let Some(address) = machine.address(name).filter(|address| !address.is_loopback()) else {
                let peers: Vec<&str> = peers().map(|line| line.peek(2)).collect();
                let peers = if peers.is_empty() {
                    String::new()
                } else {
                    format!(" (`ucast` has {})", peers.join(", "))
                };
                let help = "add --node NAME=ADDRESS for each node, or its name to /etc/hosts";
                return Err(Error::new(
                    &line.at,
                    format!("the address of the node {name} is unknown{peers}"),
                    help,
                ));
            };
            draft.nodes.push(Node { name: name.clone(), links: vec![address], is_witness: false });
        }
    }
    for line in peers() {
        let is_link = |address| draft.nodes.iter().any(|node| node.links.contains(&address));
        if machine.address(line.peek(2)).is_some_and(is_link) {
            line.mark_read(2);
        }
    }
    Ok(())
}

fn ping_hosts(file: &Block, machine: &Machine, draft: &mut Draft) {
    for line in file.all("ping") {
        for host in line.words_from(1) {
            match machine.resolve(host) {
                Ok(address) if draft.ping_hosts.contains(&address) => {}
                Ok(address) => draft.ping_hosts.push(address),
                Err(reason) => line.note(format!("a host is left out: {reason}")),
            }
        }
    }

    let is_built_in = |line: &&Directive| {
        line.name() == "respawn"
            && ["/pingd", "/ipfail"].iter().any(|program| line.peek(2).ends_with(program))
    };
    for line in file.iter().filter(is_built_in) {
        if line.peek(3).is_empty() {
            line.excuse("lvsd does this by itself");
        } else {
            line.leave_out("lvsd pings by itself, with its own defaults: -d is `dampen` and -m is `multiplier` in `ping` of [cluster]");
        }
    }
}

/// Whether failback is off, so that VIPs stay where they are when their preferred node returns.
fn stays(file: &Block) -> bool {
    let is_legacy =
        file.peek("auto_failback").is_some_and(|line| line.peek(1) == "legacy" && !line.word(1).is_empty());
    let returns = if is_legacy { Some(true) } else { file.flag("auto_failback") };
    returns.map(|returns| !returns).or_else(|| file.flag("nice_failback")).unwrap_or_default()
}
