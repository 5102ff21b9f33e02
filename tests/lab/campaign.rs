//! A campaign of random faults, judged by clients. `campaign/README.md` says how to run and to extend it.
//!
//! A seed chooses a [`scenario`] and a [`schedule`] of steps. For each step, [`run`] applies its [`action`]s to the real daemons of the
//! [`testbed`] and to the [`model`]. The [`oracle`] then compares what the [`clients`] have seen with what the manual promises.

mod action;
mod clients;
mod config;
mod coverage;
mod filler;
mod forwarders;
mod hooks;
mod local_clients;
mod members;
mod mishaps;
mod model;
mod network;
mod operator;
mod oracle;
mod plan;
mod provider;
mod run;
mod scenario;
mod schedule;
mod shared;
mod testbed;
mod vlan;
mod wrong_files;

use std::env;
use std::fmt::Write as _;

use harness::add_to_summary;
use harness::director::{LVSD, release_program};

use action::Step;
use plan::Plan;
use run::Run;

/// Defines a test for each name, which ends with its seed.
macro_rules! seeds {
    ($($name:ident)*) => {
        pub(super) fn seeds() -> impl Iterator<Item = u64> {
            [$(stringify!($name)),*].into_iter().map(super::seed_of)
        }
        $(
            #[test]
            fn $name() {
                super::run_seed(super::seed_of(stringify!($name)));
            }
        )*
    };
}

/// [`coverage`] checks these seeds, and proposes others if they lack a key or a step.
mod extended {
    seeds!(seed_06 seed_20 seed_34 seed_52 seed_73 seed_119 seed_156 seed_1000000001);
}

mod long {
    seeds!(
        seed_01 seed_02 seed_03 seed_04 seed_05 seed_07 seed_08 seed_09 seed_10 seed_11 seed_12 seed_13
        seed_14 seed_15 seed_16 seed_17 seed_18 seed_19 seed_21 seed_22 seed_23 seed_24 seed_25 seed_26
        seed_27 seed_28 seed_29 seed_30 seed_31 seed_32 seed_33 seed_35 seed_36 seed_37 seed_38
        seed_39 seed_40 seed_41 seed_42 seed_43 seed_44 seed_45 seed_46 seed_47 seed_48 seed_49 seed_50
        seed_51 seed_53 seed_54 seed_55 seed_56 seed_57 seed_58 seed_59 seed_60 seed_61 seed_62
        seed_63 seed_64 seed_65 seed_66 seed_67 seed_68 seed_69 seed_70 seed_71 seed_72 seed_74 seed_75
        seed_76 seed_77 seed_78 seed_79 seed_80 seed_82 seed_1000000002
    );
}

/// `scripts/test` selects this test only if the variable is set.
#[test]
fn chosen_seed() {
    let seed = variable("SEED").and_then(|seed| seed.parse().ok());
    run_seed(seed.expect("LVSD_CAMPAIGN_SEED is a number"));
}

fn seed_of(test: &str) -> u64 {
    test.trim_start_matches("seed_").parse().unwrap()
}

fn run_seed(seed: u64) {
    let Plan { mut model, mut steps, uses_apply, replacement } =
        if runs_release() { Plan::for_release(seed) } else { Plan::choose(seed) };
    model.scenario.has_filler = filler::SEEDS.contains(&seed);
    let release = variable("RELEASE");
    if let Some(selection) = variable("STEPS") {
        steps.retain(|(number, _)| is_selected(&selection, *number));
    }
    let prefix = release.as_ref().map_or_default(|commit| format!("LVSD_CAMPAIGN_RELEASE={commit} "));
    println!("seed {seed}\n{}", config::file(&model));
    println!("repeat it with: {prefix}LVSD_CAMPAIGN_SEED={seed} ./scripts/test campaign::chosen_seed");

    let mut run = Run::start(model, release.map_or_else(|| LVSD.into(), |commit| release_program(&commit)));
    let (mut report, mut numbers, mut violations) = (String::new(), Vec::new(), 0);
    let last = steps.last().map_or(0, |(number, _)| *number);
    for (number, step) in [(0, Step::default())].into_iter().chain(steps) {
        if !run.allows(&step) {
            writeln!(report, "{number:3}. left out, since it needs an earlier step: {step}").unwrap();
            continue;
        }
        println!("==== step {number}: {step}");
        let found = run.step(number, &step, number == last);
        if number == 0 && found.is_empty() {
            run.fill();
        }
        if number == 0 && uses_apply && found.is_empty() {
            run.allow_apply(seed, replacement);
        }
        writeln!(report, "{number:3}. {step} [{}]", run.placement()).unwrap();
        for violation in &found {
            writeln!(report, "       VIOLATION of {violation}").unwrap();
        }
        numbers.push(number.to_string());
        violations += found.len();
        if violations > 0 && variable("CONTINUE").is_none() {
            break;
        }
    }
    add_to_summary(&run.statistics());
    // During a panic, the lab would print the state of each node, and all logs again.
    drop(run);
    println!("==== the steps of seed {seed}\n{report}");
    assert_eq!(
        violations,
        0,
        "seed {seed} has {violations} violations; repeat it, also with fewer steps: \
             {prefix}LVSD_CAMPAIGN_SEED={seed} LVSD_CAMPAIGN_STEPS={} ./scripts/test campaign::chosen_seed",
        numbers.join(",")
    );
}

/// Whether the daemons are those of a release, which lack the features since then.
fn runs_release() -> bool {
    variable("RELEASE").is_some()
}

fn variable(name: &str) -> Option<String> {
    env::var(format!("LVSD_CAMPAIGN_{name}")).ok().filter(|value| !value.is_empty())
}

/// Whether a list such as `1-4,9` has the number.
fn is_selected(selection: &str, number: usize) -> bool {
    let parse = |text: &str| text.parse::<usize>().expect("LVSD_CAMPAIGN_STEPS is a list such as 1-4,9");
    selection.split(',').any(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        (parse(first)..=parse(last)).contains(&number)
    })
}
