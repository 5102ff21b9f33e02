//! The clusters, changes and faults whose combinations are simulated. Times are in seconds.

use std::time::Duration;

use failover::NodeId;
use failover::rollout::{Absence, Change as Options, Checksum, Origin};

use Command::{Apply, Confirm, Edit, PowerOff, Reload};

pub(super) const OLD: Checksum = Checksum([0xaa; 32]);
const NEW: Checksum = Checksum([0xbb; 32]);
const OTHER: Checksum = Checksum([0xcc; 32]);
pub(super) const EDITED: Checksum = Checksum([0xee; 32]);
/// The kernel of the node [`OBJECTOR`] refuses this file.
pub(super) const REFUSED: Checksum = Checksum([0xdd; 32]);
/// The first checks of this file fail on the node [`OBJECTOR`].
pub(super) const FAILING: Checksum = Checksum([0xff; 32]);
pub(super) const OBJECTOR: usize = 1;

/// The first nodes are the directors, and the others are witnesses.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) nodes: usize,
    pub(super) directors: usize,
}

impl Shape {
    pub(super) fn ids(self) -> impl Iterator<Item = NodeId> {
        (0..self.nodes).filter_map(NodeId::new)
    }
}

pub(super) const PAIR: Shape = Shape { nodes: 3, directors: 2 };
pub(super) const SHAPES: [Shape; 3] =
    [Shape { nodes: 3, directors: 3 }, PAIR, Shape { nodes: 5, directors: 5 }];

const PLAIN: Options = Options {
    origin: Origin::Apply,
    force: false,
    overwrite: false,
    confirm: None,
    changes_members: false,
    absence: Absence::NotAccepted,
};
const TIMED: Options = Options { confirm: Some(Duration::from_secs(60)), ..PLAIN };
const FORCE: Options = Options { force: true, ..PLAIN };
const SINGLE_COPY: Options = Options { absence: Absence::SingleCopy, ..PLAIN };
const SUPERSEDE: Options = Options { absence: Absence::Supersede, ..PLAIN };
const ROLLBACK: Options = Options { origin: Origin::Rollback, ..PLAIN };

/// What an operator does on a director.
#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Apply(Checksum, Options),
    Confirm,
    /// Writes [`EDITED`] to `lvsd.toml`.
    Edit,
    /// Writes a file to `lvsd.toml`, and runs `lvsd reload`.
    Reload(Checksum),
    /// Switches the machine off until this time.
    PowerOff(u64),
}

pub(super) struct Change {
    pub(super) name: &'static str,
    /// Each command with its time and its node. Without commands, the cluster starts without a revision.
    pub(super) commands: &'static [(u64, usize, Command)],
    /// The last version and its file if there is no fault.
    pub(super) outcome: (u64, Checksum),
}

const fn change(
    name: &'static str,
    outcome: (u64, Checksum),
    commands: &'static [(u64, usize, Command)],
) -> Change {
    Change { name, commands, outcome }
}

/// A proposal of node 0 takes 2 s, and one of node 1 takes 4 s. So the deadline of a [`TIMED`] change is at 62 s, and its revert at 64 s.
pub(super) const CHANGES: &[Change] = &[
    change("first version", (1, OLD), &[]),
    change("plain", (2, NEW), &[(0, 0, Apply(NEW, PLAIN))]),
    change("confirmed", (2, NEW), &[(0, 0, Apply(NEW, TIMED)), (20, 1, Confirm)]),
    change("unconfirmed", (3, OLD), &[(0, 0, Apply(NEW, TIMED))]),
    change("confirmation before the revert", (2, NEW), &[(0, 0, Apply(NEW, TIMED)), (61, 0, Confirm)]),
    change("confirmation after the revert", (3, OLD), &[(0, 0, Apply(NEW, TIMED)), (61, 1, Confirm)]),
    change("refused by a kernel", (3, OLD), &[(0, 0, Apply(REFUSED, PLAIN))]),
    change("failing first checks", (3, OLD), &[(0, 0, Apply(FAILING, PLAIN))]),
    change("forced", (2, REFUSED), &[(0, 0, Apply(REFUSED, FORCE))]),
    change("two at once", (2, NEW), &[(0, 0, Apply(NEW, FORCE)), (0, 1, Apply(OTHER, PLAIN))]),
    change("two in a row", (3, OTHER), &[(0, 0, Apply(NEW, FORCE)), (20, 1, Apply(OTHER, FORCE))]),
    change("rollback", (3, OLD), &[(0, 0, Apply(NEW, TIMED)), (20, 1, Apply(OLD, ROLLBACK))]),
    change("reload on most", (2, NEW), &[(0, 0, Reload(NEW)), (1, 1, Reload(NEW)), (2, 3, Reload(NEW))]),
    change("reload on one", (1, OLD), &[(0, 1, Reload(EDITED))]),
    change("edit before the switch", (2, NEW), &[(0, 0, Apply(NEW, PLAIN)), (1, 1, Edit)]),
    change("edit after the switch", (3, OLD), &[(0, 0, Apply(NEW, TIMED)), (20, 0, Edit)]),
    change(
        "overwritten edit",
        (2, NEW),
        &[(0, 1, Reload(EDITED)), (1, 0, Apply(NEW, Options { overwrite: true, ..PLAIN }))],
    ),
];

/// The changes of a [`PAIR`] while one director is dead.
pub(super) const REPAIRS: &[Change] = &[
    change(
        "rollback alone",
        (3, OLD),
        &[(0, 0, Apply(NEW, FORCE)), (10, 1, PowerOff(50)), (20, 0, Apply(OLD, ROLLBACK))],
    ),
    change("refused alone", (1, OLD), &[(0, 1, PowerOff(50)), (10, 0, Apply(NEW, PLAIN))]),
    change("single copy", (2, NEW), &[(0, 1, PowerOff(50)), (10, 0, Apply(NEW, SINGLE_COPY))]),
    change(
        "unreachable copy",
        (2, NEW),
        &[
            (0, 1, PowerOff(40)),
            (10, 0, Apply(NEW, SINGLE_COPY)),
            (30, 0, PowerOff(90)),
            (50, 1, Apply(OLD, ROLLBACK)),
            (60, 1, Apply(OTHER, SINGLE_COPY)),
        ],
    ),
    change(
        "superseded copy",
        (3, OTHER),
        &[
            (0, 1, PowerOff(40)),
            (10, 0, Apply(NEW, SINGLE_COPY)),
            (30, 0, PowerOff(90)),
            (50, 1, Apply(OTHER, SUPERSEDE)),
        ],
    ),
    change(
        "copy that has returned",
        (2, NEW),
        &[(0, 1, PowerOff(40)), (10, 0, Apply(NEW, SINGLE_COPY)), (50, 1, Apply(OTHER, SUPERSEDE))],
    ),
];

/// What happens to the disk of a node that has crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mishap {
    /// A tool writes [`OLD`] to `lvsd.toml`.
    OldFile,
    /// The state directory returns to the time before the change.
    RestoredState,
    /// The state directory and `lvsd.toml` return to that time.
    Snapshot,
    /// The state directory is empty, and `lvsd.toml` is [`OLD`] from a backup.
    LostDisk,
}

/// For how long a node has each defect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// When the daemon crashes, and when it starts again.
    pub(super) down: (u64, u64),
    pub(super) isolated: u64,
    pub(super) full_disk: u64,
    /// The node sends heartbeats, but takes no step.
    pub(super) stalled: u64,
    pub(super) mishap: Option<Mishap>,
}

pub(super) const NO_FAULT: Fault =
    Fault { down: (0, 0), isolated: 0, full_disk: 0, stalled: 0, mishap: None };
/// Longer than all deadlines.
const LONG: u64 = 200;

pub(super) const FAULTS: &[Fault] = &[
    Fault { down: (0, 1), ..NO_FAULT },
    Fault { down: (0, LONG), ..NO_FAULT },
    Fault { isolated: 10, ..NO_FAULT },
    Fault { isolated: LONG, ..NO_FAULT },
    Fault { full_disk: LONG, ..NO_FAULT },
    Fault { stalled: LONG, ..NO_FAULT },
    Fault { down: (0, 30), isolated: LONG, ..NO_FAULT },
    Fault { down: (100, LONG), isolated: LONG, full_disk: LONG, ..NO_FAULT },
    Fault { down: (0, 1), mishap: Some(Mishap::OldFile), ..NO_FAULT },
    Fault { down: (0, 1), mishap: Some(Mishap::RestoredState), ..NO_FAULT },
    Fault { down: (0, 1), mishap: Some(Mishap::Snapshot), ..NO_FAULT },
    Fault { down: (0, 30), mishap: Some(Mishap::LostDisk), ..NO_FAULT },
];
