//! The real tasks and files of one node, with a fake director. The simulation covers the decisions of several nodes.

mod absence;
mod fake_director;

use std::fs;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt as _;
use jiff::Timestamp;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::admit::Site;
use super::storage::{Saved, Storage};
use super::text::checksum_of;
use super::*;
use crate::config::Config;
use crate::director::Removal;
use fake_director::{EMPTYING, FAILING, FakeDirector, REFUSED};

const HOUR: Duration = Duration::from_secs(3600);

/// A valid file that differs from the others by a comment.
fn file(label: &str) -> String {
    format!(
        "# {label}\n[[service]]\nname = 'web'\naddress = '192.0.2.1'\nport = 80\nscheduler = 'rr'\nforward = 'nat'\n\
         monitor = 'none'\nrealservers = ['10.0.0.1']\n"
    )
}

fn with_confirmation(time: Duration) -> Options {
    Options { confirm: Some(time), ..Options::default() }
}

async fn until(condition: impl Fn() -> bool) {
    let fulfilled = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(Duration::from_secs(30), fulfilled).await.unwrap();
}

struct Daemon {
    /// The state directory, which also has `lvsd.toml`.
    directory: TempDir,
    rollout: Rollout,
    director: Arc<Mutex<FakeDirector>>,
}

impl Daemon {
    /// Starts with the file `old` as version 1.
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("lvsd.toml"), file("old")).unwrap();
        Self::start_in(directory).await
    }

    async fn start_in(directory: TempDir) -> Self {
        let path = directory.path().join("lvsd.toml");
        let site = Site { node: "lb1".to_owned(), state_directory: directory.path().to_owned() };
        let config = site.admit_at_start(Config::load(&path).unwrap(), false).unwrap().candidate.config;
        let (requests, inbox) = mpsc::channel(16);
        let rollout = Rollout::new(site.node, path, directory.path(), None, requests, Events::default());
        rollout.start(ActiveFile::of(&config));
        let director = FakeDirector::start(config, inbox);
        rollout.context().catch_up().await.unwrap();
        Self { directory, rollout, director }
    }

    /// The files that a crash would leave once the follower rests.
    async fn copy_of_disk(&self) -> TempDir {
        self.rollout.context().catch_up().await.unwrap();
        let copy = tempfile::tempdir().unwrap();
        fs::copy(self.rollout.file(), copy.path().join("lvsd.toml")).unwrap();
        fs::create_dir(copy.path().join("versions")).unwrap();
        for entry in fs::read_dir(self.directory.path().join("versions")).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), copy.path().join("versions").join(entry.file_name())).unwrap();
        }
        copy
    }

    fn director(&self) -> MutexGuard<'_, FakeDirector> {
        self.director.lock().unwrap()
    }

    fn during_next_load(&self, action: impl FnOnce() + Send + 'static) {
        self.director().during_load = Some(Box::new(action));
    }

    async fn apply(&self, label: &str, options: Options) -> ApplyReport {
        self.rollout.apply(file(label).as_bytes(), options).await
    }

    fn edit(&self, label: &str) {
        fs::write(self.rollout.file(), file(label)).unwrap();
    }

    fn on_disk(&self) -> String {
        fs::read_to_string(self.rollout.file()).unwrap()
    }

    /// Whether this file is both active and in `lvsd.toml`.
    fn has(&self, label: &str) -> bool {
        self.director().active_text() == file(label) && self.on_disk() == file(label)
    }

    /// The origins in the history, oldest first.
    async fn origins(&self) -> Vec<Origin> {
        let history = self.rollout.history().await.unwrap();
        history.versions.iter().rev().map(|version| version.origin).collect()
    }
}

#[tokio::test]
async fn a_change_and_its_rollback_become_versions() {
    let daemon = Daemon::start().await;
    assert_eq!(daemon.apply("new", Options::default()).await.message, "version 2 is active on lb1");
    assert!(daemon.has("new"));
    assert_eq!(daemon.apply("new", Options::default()).await.outcome, Outcome::Unchanged);

    assert_eq!(daemon.rollout.rollback(None, Options::default()).await.message, "version 3 is active on lb1");
    assert!(daemon.has("old"));
    assert_eq!(daemon.origins().await, [Origin::Start, Origin::Apply, Origin::Rollback]);
}

#[tokio::test]
async fn refusals_and_dry_runs_load_nothing() {
    let daemon = Daemon::start().await;
    let outdated = Options { base: Some(7), ..Options::default() };
    let dry_run = Options { dry_run: true, ..Options::default() };
    assert_eq!(daemon.apply("\n[invalid", Options::default()).await.outcome, Outcome::Refused);
    assert_eq!(daemon.apply(EMPTYING, Options::default()).await.outcome, Outcome::Refused);
    assert_eq!(daemon.apply("new", outdated).await.outcome, Outcome::Refused);
    assert_eq!(daemon.apply("new", dry_run).await.outcome, Outcome::Planned);
    assert!(daemon.director().loaded.is_empty());
    assert_eq!(daemon.origins().await, [Origin::Start]);
}

#[tokio::test]
async fn a_failed_load_or_failed_first_checks_revert_the_change() {
    for label in [REFUSED, FAILING] {
        let daemon = Daemon::start().await;
        assert_eq!(daemon.apply(label, Options::default()).await.outcome, Outcome::Reverted);
        assert!(daemon.has("old"));
        assert_eq!(daemon.origins().await, [Origin::Start, Origin::Apply, Origin::Revert]);
    }
}

#[tokio::test]
async fn a_reload_repairs_a_node_that_is_stuck_at_a_forced_version() {
    let daemon = Daemon::start().await;
    let force = Options { force: true, ..Options::default() };
    assert_eq!(daemon.apply(REFUSED, force).await.outcome, Outcome::Incomplete);
    assert!(daemon.has("old"), "a restart must not find the refused file");
    until(|| daemon.director().status.problem.is_some()).await;

    daemon.edit("repaired");
    daemon.rollout.begin_reload();
    until(|| daemon.director().status.problem.is_none()).await;
    assert!(daemon.has("repaired"));
}

#[tokio::test]
async fn a_change_that_is_not_confirmed_in_time_is_undone() {
    let daemon = Daemon::start().await;
    daemon.apply("new", with_confirmation(HOUR)).await;
    assert!(daemon.has("new"));

    let context = daemon.rollout.context();
    let deadline = Some(Timestamp::now() + Duration::from_millis(200));
    context.state.restore(Saved { deadline, ..context.state.to_saved() }, 2);
    context.catch_up().await.unwrap();
    until(|| daemon.rollout.context().state.version() == Some(3)).await;
    assert!(daemon.has("old"));
    assert!(daemon.rollout.confirm().await.unwrap_err().to_string().starts_with("it is too late"));
}

#[tokio::test]
async fn a_restart_after_the_deadline_keeps_only_a_confirmed_change() {
    let daemon = Daemon::start().await;
    daemon.apply("new", with_confirmation(HOUR)).await;
    assert!(daemon.apply("other", Options::default()).await.message.contains("awaits its confirmation"));
    let unconfirmed = daemon.copy_of_disk().await;
    assert_eq!(daemon.rollout.confirm().await.unwrap(), "version 2 is confirmed");
    let confirmed = daemon.copy_of_disk().await;

    for (disk, expected) in [(unconfirmed, "old"), (confirmed, "new")] {
        let storage = Storage::in_state_directory(disk.path());
        storage.save(&Saved { deadline: Some(Timestamp::UNIX_EPOCH), ..storage.saved().unwrap() }).unwrap();
        assert!(Daemon::start_in(disk).await.has(expected));
    }
}

#[tokio::test]
async fn the_former_file_and_the_deadline_are_saved_before_a_load() {
    let daemon = Daemon::start().await;
    let storage = Storage::in_state_directory(daemon.directory.path());
    let old = checksum_of(file("old").as_bytes());
    fs::remove_file(storage.path(old)).unwrap();
    let (sender, at_load) = std::sync::mpsc::channel();
    daemon.during_next_load(move || {
        sender.send((storage.saved().unwrap().deadline, storage.text(old))).unwrap()
    });

    daemon.apply("new", with_confirmation(HOUR)).await;
    let (deadline, former_text) = at_load.try_recv().unwrap();
    assert!(deadline.is_some());
    assert_eq!(former_text, Some(file("old").into_bytes()));
}

#[tokio::test]
async fn a_reload_during_a_switch_reads_the_new_file() {
    let daemon = Daemon::start().await;
    let rollout = daemon.rollout.clone();
    daemon.during_next_load(move || rollout.begin_reload());
    daemon.apply("new", Options::default()).await;
    until(|| daemon.director().loaded.len() >= 2).await;
    assert_eq!(daemon.director().loaded, [file("new"), file("new")]);
}

#[tokio::test]
async fn a_reload_that_precedes_a_switch_keeps_its_file() {
    let daemon = Daemon::start().await;
    let context = daemon.rollout.context();
    let file_lock = context.file_lock.lock().await;
    daemon.rollout.begin_reload();
    let edit = async {
        until(|| daemon.director().status.is_behind).await;
        daemon.edit("edited");
        drop(file_lock);
    };
    let (report, ()) = tokio::join!(daemon.apply("new", Options::default()), edit);
    assert_eq!(report.outcome, Outcome::Incomplete);
    assert!(daemon.has("edited"));
}

#[tokio::test]
async fn a_reload_becomes_a_version_although_its_client_disconnects() {
    let daemon = Daemon::start().await;
    daemon.edit("new");
    assert!(daemon.rollout.reload(Removal::Drain, Some("ann".to_owned())).now_or_never().is_none());
    until(|| daemon.rollout.context().state.version() == Some(2)).await;
    assert_eq!(daemon.rollout.history().await.unwrap().versions[0].user.as_deref(), Some("ann"));
}

#[tokio::test]
async fn an_edit_before_a_change_is_kept_in_the_history() {
    let daemon = Daemon::start().await;
    daemon.edit("edited");
    daemon.apply("new", Options::default()).await;
    assert!(daemon.has("new"));

    let name = checksum_of(file("edited").as_bytes()).to_string();
    daemon.rollout.rollback(Some(&name), Options::default()).await;
    assert!(daemon.has("edited"));
}

#[tokio::test]
async fn an_edit_during_a_switch_stays_in_the_file() {
    let daemon = Daemon::start().await;
    let path = daemon.rollout.file().to_owned();
    daemon.during_next_load(move || fs::write(path, file("edited")).unwrap());
    daemon.apply("new", Options::default()).await;
    assert_eq!(daemon.director().active_text(), file("new"));
    assert_eq!(daemon.on_disk(), file("edited"));
}

#[tokio::test]
async fn plan_reload_and_apply_all_refuse_a_new_cluster() {
    let daemon = Daemon::start().await;
    let nodes = "{ name = 'lb1', links = ['10.1.0.1'] }, { name = 'lb2', links = ['10.1.0.2'] }";
    let label = format!("\n[cluster]\nname = 'web'\nnodes = [{nodes}]");
    let refusal = cluster::SettingsError::AddedCluster.to_string();

    let plan = daemon.rollout.plan("new.toml".into(), file(&label).as_bytes(), false).await.unwrap();
    assert_eq!(plan.unwrap_err().to_string(), refusal);
    assert!(daemon.apply(&label, Options::default()).await.message.contains(&refusal));
    daemon.edit(&label);
    assert_eq!(daemon.rollout.reload(Removal::Drain, None).await.unwrap().unwrap_err().to_string(), refusal);
}
