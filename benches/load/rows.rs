//! The rows of the benchmark, and the words that select them.

use std::fmt;

use common::Outcome;
use common::failover::daemon::Program;
use strum::{Display, VariantArray};

const SIZES: [u32; 4] = [1_000, 10_000, 100_000, 1_000_000];

#[derive(Clone, Copy)]
pub(crate) struct Row {
    /// The number of forged idle connections.
    pub(crate) size: u32,
    pub(crate) forwarding: Forwarding,
    pub(crate) program: Program,
    pub(crate) step: Step,
    pub(crate) buckets: Buckets,
    pub(crate) guest: Guest,
}

#[derive(Clone, Copy, PartialEq, Display, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Forwarding {
    Dr,
    Nat,
    SourceNat,
}

#[derive(Clone, Copy, PartialEq, Display, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Step {
    Move,
    Stop,
    Crash,
    /// The owner's daemon is killed, and restarts at once. Then the VIP moves.
    Restart,
    /// The preferred director boots after a crash, and the VIP returns.
    Return,
    /// The second director starts for the first time. After its copy, the VIP moves there.
    Join,
    /// A realserver dies.
    Dead,
    /// A realserver of a director without a cluster dies.
    DeadAlone,
    Leaks,
}

#[derive(Clone, Copy, PartialEq, Display, VariantArray)]
pub(crate) enum Buckets {
    #[strum(to_string = "enough-buckets")]
    Enough,
    #[strum(to_string = "default-buckets")]
    Default,
}

#[derive(Clone, Copy, PartialEq, Display, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Guest {
    /// QEMU, with a clock that counts instructions.
    Counted,
    UserMode,
}

/// Returns the usual rows in which each property has one of the values that the words name for it. With both a size and a step, the
/// words also select unusual rows.
pub(crate) fn selected(words: &[String]) -> Outcome<Vec<Row>> {
    let mut parser = Parser { words, known: Vec::new() };
    let sizes = parser.named(&SIZES);
    let forwardings = parser.named(Forwarding::VARIANTS);
    let programs = parser.named(&Program::ALL.map(Program::name));
    let steps = parser.named(Step::VARIANTS);
    let buckets = parser.named(Buckets::VARIANTS);
    let guests = parser.named(Guest::VARIANTS);
    if let Some(word) = words.iter().find(|word| !parser.known.contains(word)) {
        return Err(format!("no row has the word {word}; use some of: {}", parser.known.join(" ")).into());
    }
    let mut rows = all();
    rows.retain(|row| allows(&sizes, &row.size) && allows(&steps, &row.step));
    rows.retain(|row| allows(&forwardings, &row.forwarding) && allows(&programs, &row.program.name()));
    rows.retain(|row| allows(&buckets, &row.buckets));
    if sizes.is_empty() || steps.is_empty() {
        rows.retain(Row::is_usual);
    } else if buckets.is_empty() {
        rows.retain(|row| row.buckets == Buckets::Enough);
    }
    if !guests.is_empty() {
        rows = rows.iter().flat_map(|row| guests.iter().map(|&guest| Row { guest, ..*row })).collect();
    }
    rows.retain(Row::is_possible);
    if rows.is_empty() {
        return Err("no row has all these words; name a size, and a step that the program has".into());
    }
    Ok(rows)
}

struct Parser<'a> {
    words: &'a [String],
    known: Vec<String>,
}

impl Parser<'_> {
    fn named<T: Copy + ToString>(&mut self, values: &[T]) -> Vec<T> {
        self.known.extend(values.iter().map(T::to_string));
        values.iter().copied().filter(|value| self.words.contains(&value.to_string())).collect()
    }
}

fn allows<T: PartialEq>(named: &[T], value: &T) -> bool {
    named.is_empty() || named.contains(value)
}

fn all() -> Vec<Row> {
    let mut rows = Vec::new();
    for &buckets in Buckets::VARIANTS {
        for size in SIZES {
            for &forwarding in Forwarding::VARIANTS {
                for &step in Step::VARIANTS {
                    let compares_gaps = step.has_goal_for_gap() && matches!(size, 1_000 | 100_000);
                    let needs_nftables = forwarding == Forwarding::SourceNat;
                    let guest =
                        if compares_gaps || needs_nftables { Guest::Counted } else { Guest::UserMode };
                    let row = |&program| Row { size, forwarding, program, step, buckets, guest };
                    rows.extend(step.programs().iter().map(row));
                }
            }
        }
    }
    rows
}

impl Step {
    fn has_goal_for_gap(self) -> bool {
        matches!(self, Self::Move | Self::Stop | Self::Return)
    }

    fn programs(self) -> &'static [Program] {
        match self {
            Self::Dead | Self::DeadAlone | Self::Leaks => &[Program::Lvsd],
            _ => &Program::ALL,
        }
    }
}

impl Row {
    /// Source NAT needs nftables, which User-Mode Linux lacks, and a port for each connection.
    fn is_possible(&self) -> bool {
        if self.forwarding != Forwarding::SourceNat {
            return true;
        }
        self.program == Program::Lvsd
            && self.guest == Guest::Counted
            && self.size <= 100_000
            && matches!(self.step, Step::Move | Step::Stop | Step::Return | Step::Crash)
    }

    fn is_usual(&self) -> bool {
        let is_lvsd = self.program == Program::Lvsd;
        let is_plain = is_lvsd && self.forwarding == Forwarding::Dr;
        if self.buckets == Buckets::Default {
            return is_plain && self.size == 100_000 && matches!(self.step, Step::Move | Step::Join);
        }
        if self.forwarding == Forwarding::SourceNat {
            return matches!(self.size, 1_000 | 100_000);
        }
        match (self.size, self.step) {
            (size, Step::Leaks) => is_plain && size == 1_000,
            (10_000, _) => true,
            (100_000 | 1_000_000, Step::Join | Step::Dead) => is_lvsd,
            (1_000_000, step) => is_lvsd && matches!(step, Step::Move | Step::Crash | Step::Return),
            (_, step) => is_lvsd && step.has_goal_for_gap(),
        }
    }
}

/// The words that select only this row.
impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { size, forwarding, program, step, buckets, guest } = self;
        write!(f, "{size} {forwarding} {} {step} {buckets} {guest}", program.name())
    }
}
