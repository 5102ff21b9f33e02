use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use failover::VipId;
use support::watchdog::Watchdog;
use tokio::sync::mpsc;

use super::{KernelError, NatEvent, READ_INTERVAL, RulesThread, Shared, Worker};
use crate::nat::fake::{Fake, listed_rule};
use crate::nat::nft::TableChange;
use crate::nat::rules::tests::rule_set;
use crate::nat::{InstalledRule, Outcome, RuleSet, Rules};

fn installed(fake: &Fake) -> Vec<InstalledRule> {
    fake.kernel().rules.clone()
}

fn has_rules(thread: &RulesThread, vip: &str) -> bool {
    thread.rules.vip_rules(VipId::of(vip)).1
}

#[test]
fn the_thread_sleeps_until_there_is_a_configuration() {
    let shared = Shared::new().unwrap();
    let mut worker = Worker::new(&shared, Fake::default(), mpsc::channel(1).0, Watchdog::default());
    let start = Instant::now();
    // As after a first configuration that was undone.
    worker.next_retry = Some(start);
    worker.check_flows = true;
    assert!(!worker.update());
    assert_eq!((worker.next_retry, worker.check_flows), (None, false));
    assert!(worker.next_read >= start + READ_INTERVAL);
}

#[tokio::test]
async fn rules_of_the_last_run_stay_until_the_first_configuration() {
    let fake = Fake::default();
    let left = listed_rule("vip gone 00000000", "snat ip to 192.0.2.9");
    fake.kernel().rules = vec![left];
    let thread = RulesThread::start(fake.clone()).unwrap();
    assert_eq!(thread.rules.add_vip(VipId::of("web")), None);
    thread.rules.remove_vip(VipId::of("web"));
    assert_eq!(fake.kernel().rules.len(), 1);
    let revision = thread.rules.configure(RuleSet::default());
    thread.rules.installed(revision).await.unwrap();
    assert_eq!(installed(&fake), []);
    drop(thread);
    assert!(fake.kernel().stale[0].former_sources.contains(&"192.0.2.9".parse().unwrap()));
}

#[tokio::test]
async fn a_rule_for_a_primary_vip_ends_no_flows_of_the_host() {
    let fake = Fake::default();
    let text = "rt ip nexthop 192.0.2.0/24 snat ip to 192.0.2.9";
    fake.kernel().rules = vec![listed_rule("service gone 00000000", text)];
    let thread = RulesThread::start(fake.clone()).unwrap();
    let revision = thread.rules.configure(RuleSet::default());
    thread.rules.installed(revision).await.unwrap();
    drop(thread);

    let stale = fake.kernel().stale[0].clone();
    assert_eq!(stale.former_sources, BTreeSet::new());
    assert_eq!(stale.demoted_vips, BTreeSet::from([[192, 0, 2, 9].into()]));
    assert_eq!(stale.former_primary_vips, stale.demoted_vips);
}

#[test]
fn a_search_for_stale_flows_gives_way_to_a_move_and_forgets_nothing() {
    let fake = Fake::default();
    let text = "rt ip nexthop 192.0.2.0/24 snat ip to 192.0.2.9";
    fake.kernel().rules = vec![listed_rule("service gone 00000000", text)];
    let rules = Rules(Arc::new(Shared::new().unwrap()));
    let mut worker = Worker::new(&rules.0, fake.clone(), mpsc::channel(8).0, Watchdog::default());
    let revision = rules.configure(rule_set());
    worker.update();
    assert_eq!(rules.outcome(revision), Outcome::Done);

    rules.remove_vip(VipId::of("web"));
    worker.update();
    assert!(fake.kernel().stale.is_empty(), "the entries of the released VIP come first");

    assert!(!rules.0.take_released().is_empty());
    worker.update();
    assert_eq!(fake.kernel().stale[0].demoted_vips, BTreeSet::from([[192, 0, 2, 9].into()]));
}

#[tokio::test]
async fn rules_of_the_last_run_are_restored_after_a_failed_start() {
    let fake = Fake::default();
    let left = vec![listed_rule("vip gone 00000000", "snat ip to 192.0.2.9")];
    fake.kernel().rules.clone_from(&left);
    let thread = RulesThread::start(fake.clone()).unwrap();
    for _ in 0..2 {
        let revision = thread.rules.configure(rule_set());
        thread.rules.installed(revision).await.unwrap();
        assert_ne!(installed(&fake), left);
        thread.rules.restore();
    }
    drop(thread);
    assert_eq!(installed(&fake), left);
}

#[tokio::test]
async fn the_rules_of_a_vip_are_added_and_removed_with_it() {
    let fake = Fake::default();
    let mut thread = RulesThread::start(fake.clone()).unwrap();
    let revision = thread.rules.configure(rule_set());
    thread.rules.installed(revision).await.unwrap();
    assert!(!has_rules(&thread, "web"));
    assert_eq!(thread.rules.add_vip(VipId::of("unknown")), None);
    assert_eq!(thread.rules.outcome(revision), Outcome::Done, "nothing changed");

    let revision = thread.rules.add_vip(VipId::of("web")).unwrap();
    thread.rules.installed(revision).await.unwrap();
    assert!(has_rules(&thread, "web") && !has_rules(&thread, "mail"));
    assert!(installed(&fake).iter().any(|rule| rule.tag.starts_with("vip web ")));
    thread.rules.remove_vip(VipId::of("web"));
    let mut events = Vec::new();
    while events.iter().filter(|events| matches!(events, NatEvent::Changed(_))).count() < 3 {
        events.extend(thread.events.recv().await);
    }
    assert!(
        !events.iter().any(|events| matches!(events, NatEvent::Failed(_) | NatEvent::Repaired(_))),
        "{events:?}"
    );
    assert!(!installed(&fake).iter().any(|rule| rule.tag.starts_with("vip web ")));
}

#[tokio::test]
async fn a_failed_change_is_reported_once_and_retried() {
    let fake = Fake::default();
    let mut thread = RulesThread::start(fake.clone()).unwrap();
    let revision = thread.rules.configure(rule_set());
    thread.rules.installed(revision).await.unwrap();
    let before = installed(&fake);
    fake.kernel().error = Some("no".into());
    let revision = thread.rules.add_vip(VipId::of("web")).unwrap();
    assert_eq!(thread.rules.installed(revision).await, Err(KernelError::other("nft: no")));
    assert_eq!(thread.rules.outcome(revision), Outcome::Failed(KernelError::other("nft: no")));
    assert_eq!(installed(&fake), before);
    assert_eq!(thread.rules.error().unwrap(), "nft: no");
    fake.kernel().error = None;
    let mut events = Vec::new();
    while !matches!(events.last(), Some(NatEvent::Recovered)) {
        events.extend(thread.events.recv().await);
    }
    assert_eq!(events.iter().filter(|events| matches!(events, NatEvent::Failed(_))).count(), 1);
    assert_eq!((thread.rules.outcome(revision), thread.rules.error()), (Outcome::Done, None));
}

#[tokio::test]
async fn nft_is_only_needed_if_there_are_rules() {
    let fake = Fake::default();
    fake.kernel().not_installed = true;
    let thread = RulesThread::start(fake.clone()).unwrap();
    let revision = thread.rules.configure(RuleSet::default());
    thread.rules.installed(revision).await.unwrap();
    let revision = thread.rules.configure(rule_set());
    let why = thread.rules.installed(revision).await.unwrap_err();
    assert!(why.to_string().contains("install the package nftables"), "{why}");
}

#[tokio::test]
async fn flushed_rules_are_restored() {
    let fake = Fake::default();
    let mut thread = RulesThread::start(fake.clone()).unwrap();
    let revision = thread.rules.configure(rule_set());
    thread.rules.installed(revision).await.unwrap();
    let before = installed(&fake);
    fake.kernel().rules.clear();
    fake.kernel().change = TableChange::Deleted;
    // Wakes the thread, as a notification of the kernel does.
    assert!(thread.rules.add_vip(VipId::of("web")).is_some());
    thread.rules.remove_vip(VipId::of("web"));
    let mut events = None;
    while !matches!(events, Some(NatEvent::Repaired(_) | NatEvent::Changed(_))) || installed(&fake) != before
    {
        events = thread.events.recv().await;
    }
}

#[tokio::test]
async fn an_acquired_vip_gets_the_rules_of_a_later_configuration() {
    let fake = Fake::default();
    let thread = RulesThread::start(fake.clone()).unwrap();
    let revision = thread.rules.configure(RuleSet::default());
    thread.rules.installed(revision).await.unwrap();
    assert_eq!(thread.rules.add_vip(VipId::of("web")), None);
    let revision = thread.rules.configure(rule_set());
    thread.rules.installed(revision).await.unwrap();
    assert!(has_rules(&thread, "web"));
    thread.rules.retain_vips(&BTreeSet::new());
    let revision = thread.rules.configure(rule_set());
    thread.rules.installed(revision).await.unwrap();
    assert!(!has_rules(&thread, "web"));
}

#[tokio::test]
async fn existing_rules_are_not_written_again() {
    let wanted = rule_set();
    for _ in 0..1000 {
        let fake = Fake::with_permanent_change();
        fake.kernel().rules = wanted.rules(&BTreeSet::new()).iter().map(InstalledRule::from).collect();
        fake.kernel().change = TableChange::Changed;
        let thread = RulesThread::start(fake.clone()).unwrap();
        while fake.kernel().change != TableChange::None {
            tokio::task::yield_now().await;
        }
        let revision = thread.rules.configure(wanted.clone());
        thread.rules.installed(revision).await.unwrap();
        assert_eq!(fake.kernel().writes, 0);
    }
}
