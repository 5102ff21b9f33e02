//! The seeds of `scripts/test --extended` together have each key and each step that any seed has. This test needs no guest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use harness::shared_host::Way;
use harness::three_directors::VIP;
use toml::Value;

use super::action::{Action, Command, Edit, Fault, Outage, Override};
use super::operator::{Change, random_for};
use super::plan::Plan;
use super::{config, extended, filler, long};

/// Enough seeds to make each choice many times. A new key or step therefore needs no entry in this file.
const SAMPLE: RangeInclusive<u64> = 1..=200;

/// Each value of these keys is a feature of its own.
const CHOICES: [&str; 8] =
    ["drain_timeout", "forward", "interface", "protocol", "required", "role", "scheduler", "type"];

type Features = BTreeSet<String>;

fn features(seed: u64) -> Features {
    let plan = Plan::choose(seed);
    let mut features = Features::new();
    add_keys("", &toml::from_str(&config::file(&plan.model)).unwrap(), &mut features);
    let scenario = &plan.model.scenario;
    features.insert(format!("firewall: {}", scenario.has_firewall));
    features.insert(format!("masquerade rule: {}", scenario.has_masquerade));
    features.insert(format!("two links: {}", scenario.has_two_links));
    features.insert(format!("replaced director: {}", plan.replacement.is_some()));
    for service in &scenario.services {
        let protocol = if service.is_udp { "UDP" } else { "TCP" };
        let family = if service.is_ipv6 { "IPv6" } else { "IPv4" };
        features.insert(format!("{protocol} over {family}"));
        features.insert(format!("{protocol} by {:?}", service.way));
        features.insert(format!("ports: {:?}", service.form));
    }
    if scenario.realservers.iter().any(|realserver| realserver.host < scenario.directors) {
        features.insert("a director as realserver".to_owned());
    }
    for (_, step) in plan.steps.iter().filter(|(_, step)| step.is_blackout()) {
        if let Action::Begin(Fault::Node(_, outage), _) = step.0[0] {
            features.insert(format!("all nodes are {outage:?}"));
        }
    }
    for action in plan.steps.iter().filter(|(_, step)| !step.is_blackout()).flat_map(|(_, step)| &step.0) {
        features.insert(match action {
            Action::ChangeMembers => format!("{action}, with {} directors", scenario.directors),
            Action::Reload(Edit::Scheduler(..)) => "another scheduler".to_owned(),
            Action::Begin(Fault::Node(node, Outage::PoweredOff), time)
                if *node < scenario.directors && !time.is_zero() =>
            {
                format!("a reboot within deadtime: {}", *time < config::DEADTIME)
            }
            Action::Begin(Fault::Node(_, Outage::WithoutVlan), _) => {
                format!("a lost VLAN, with two links: {}", scenario.has_two_links)
            }
            Action::Begin(fault, _) => without_numbers(&fault.to_string()),
            _ => without_numbers(&action.to_string()),
        });
    }
    if plan.uses_apply {
        add_operator_choices(seed, &plan, &mut features);
    }
    features
}

/// An operator uses `apply`, `rollback` and `--wait` only while nothing has failed.
fn add_operator_choices(seed: u64, plan: &Plan, features: &mut Features) {
    let mut model = plan.model.clone();
    let mut replaced_files = BTreeSet::new();
    for (number, step) in &plan.steps {
        let before = model.clone();
        step.0.iter().for_each(|action| model.apply(*action));
        if !model.faults.is_empty() {
            continue;
        }
        match step.0[0] {
            Action::Reload(_) => {
                let change = Change::choose(model.scenario.directors, &mut random_for(seed, *number));
                features.insert(format!("unconfirmed change: {:?}", change.unconfirmed));
                features.insert(format!(
                    "rollback to a version: {}",
                    replaced_files.contains(&config::file(&model))
                ));
                replaced_files.insert(config::file(&before));
            }
            Action::Command(_, command @ (Command::Override(_, Override::Drain) | Command::Enable(_))) => {
                features.insert(without_numbers(&format!("{command} --wait")));
            }
            _ => {}
        }
    }
}

fn without_numbers(text: &str) -> String {
    text.replace(char::is_numeric, "")
}

fn add_keys(path: &str, value: &Value, features: &mut Features) {
    match value {
        Value::Table(table) => {
            for (key, value) in table {
                let path = format!("{path}.{}", without_numbers(key));
                if CHOICES.contains(&key.as_str()) {
                    features.insert(format!("{path} = {value}"));
                } else {
                    add_keys(&path, value, features);
                }
            }
        }
        Value::Array(values) => values.iter().for_each(|value| add_keys(path, value, features)),
        _ => _ = features.insert(path.to_owned()),
    }
}

/// Returns few seeds that together have all features: it tries each first seed, and then always the seed that adds most.
fn propose(sample: &BTreeMap<u64, Features>, all: &Features) -> Vec<u64> {
    let complete = |first: &u64| {
        let mut seeds = vec![*first];
        let mut missing = all - &sample[first];
        while !missing.is_empty() {
            let (seed, features) =
                sample.iter().min_by_key(|(_, features)| missing.difference(features).count()).unwrap();
            seeds.push(*seed);
            missing = &missing - features;
        }
        seeds
    };
    sample.keys().map(complete).min_by_key(|seeds| (seeds.len(), seeds.iter().max().copied())).unwrap()
}

#[test]
fn the_fixed_seeds_have_each_key_and_each_step() {
    let sample: BTreeMap<u64, Features> = SAMPLE.map(|seed| (seed, features(seed))).collect();
    let all: Features = sample.values().flatten().cloned().collect();
    for rare in [
        ".host.tcx",
        ".vip.arp_probe",
        ".vip.interface = \"auto\"",
        ".vip.monitor.type = \"link\"",
        ".vip.monitor.owner_only",
        ".vip.monitor.stateless",
        ".vip.on_acquire.retry",
        ".vip.on_fault.run",
        ".vip.verify.run",
        ".vip.with",
        ".vip.monitor.required = true",
        "TCP by Tunnel",
        "litsha is WithoutUplink",
        "a lost VLAN, with two links: true",
        "on litsha: AddLink",
        "on litsha: Replace",
    ] {
        assert!(all.contains(rare), "{rare} is not among {all:#?}");
    }
    let covered: Features = extended::seeds().flat_map(features).collect();
    let missing = &all - &covered;
    let additions: Vec<u64> = SAMPLE.filter(|seed| sample[seed].is_superset(&missing)).collect();
    assert!(
        missing.is_empty(),
        "`campaign::extended` lacks {missing:#?}; add one seed of {additions:?}, or use only {:?}",
        propose(&sample, &all)
    );
}

#[test]
fn no_seed_runs_twice() {
    let mut seen = BTreeSet::new();
    for seed in extended::seeds().chain(long::seeds()) {
        assert!(seen.insert(seed), "remove the seed {seed} from `campaign::long`");
    }
}

#[test]
fn the_seeds_suit_the_filler() {
    assert_eq!(extended::seeds().filter(|seed| filler::SEEDS.contains(seed)).count(), 1);
    for seed in filler::SEEDS {
        let scenario = Plan::choose(seed).model.scenario;
        assert_eq!(scenario.vip_addresses(0)[0], VIP, "{seed}");
        assert!(!scenario.has_firewall && !scenario.has_masquerade, "{seed}");
        assert!(scenario.services.iter().all(|service| service.way != Way::SourceNat), "{seed}");
    }
}
