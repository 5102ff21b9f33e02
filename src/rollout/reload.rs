//! `lvsd reload` and `lvsd plan`, which concern only this node. A reload and a switch to a version wait for each other.

use std::path::PathBuf;
use std::sync::Arc;

use failover::rollout::{Author, Checksum, Origin};

use super::Rollout;
use super::admit::Input;
use super::context::{Answer, OperatorFile, RolloutContext, ShuttingDown};
use super::state::{RefusedFile, Remedy};
use crate::director::{Applied, ConfigRequest, LoadKind, Preview, ReloadChecks, Removal};
use crate::support::events::{Cause, Kind};

impl Rollout {
    /// Loads the present content of `lvsd.toml`.
    pub async fn reload(&self, removal: Removal, user: Option<String>) -> Answer<Applied> {
        // The follower must learn of the new file even if the client disconnects.
        let task = tokio::spawn(reload(Arc::clone(&self.0), removal, user));
        task.await.map_err(|_| ShuttingDown)?
    }

    /// Begins a reload whose result appears only in the events and the status.
    pub fn begin_reload(&self) {
        tokio::spawn(reload(Arc::clone(&self.0), Removal::Drain, None));
    }

    /// Reports that the start has refused a file without `[cluster]`, until a reload or a version replaces that file.
    pub(crate) fn report_missing_cluster(&self, checksum: Checksum) {
        let what = "the file has no [cluster]; to rule out a second owner of the VIPs, this director stays a \
                    member and uses its stored version";
        self.report_refusal(RefusedFile { checksum, what: what.to_owned(), remedy: Remedy::Restore });
    }

    /// Like [`report_missing_cluster`](Self::report_missing_cluster), for a file with earlier members or links.
    pub(crate) fn report_outdated_nodes(&self, checksum: Checksum) {
        if self.0.is_witness() {
            // Root must not be advised to install a file that an unprivileged witness has written. The refused reload is reported.
            self.begin_reload();
            return;
        }
        let what = "lvsd refused the changed file, because its [cluster] nodes are outdated; restore the active \
                    version, or use `lvsd apply --keep-members FILE`";
        self.report_refusal(RefusedFile { checksum, what: what.to_owned(), remedy: Remedy::Restore });
    }

    /// Like [`report_missing_cluster`](Self::report_missing_cluster), for an invalid file.
    pub(crate) fn report_invalid_file(&self, checksum: Checksum, why: &str) {
        let what = format!("the file is invalid, so this node has started with its stored version: {why}");
        self.report_refusal(RefusedFile { checksum, what, remedy: Remedy::Correct });
    }

    fn report_refusal(&self, file: RefusedFile) {
        self.0.record_event(Kind::Refused, file.what.clone(), Cause::Start);
        self.0.state.set_refused_file(Some(file));
        self.0.request_round();
    }

    /// Returns the first results of the checks that the last reload has changed.
    pub async fn reload_checks(&self) -> Result<ReloadChecks, ShuttingDown> {
        let mut checks = self.0.ask(|reply| ConfigRequest::ReadReloadChecks { reply }).await?;
        if checks.failed {
            let remedy = if !checks.file_changed {
                "only separate files or discovered realservers have changed, which no rollback restores; correct them, and run `lvsd reload`"
            } else if self.0.peers.is_some() && self.0.cluster().is_none() {
                "the new file stays active; if it is wrong, correct it and run `lvsd reload`. `lvsd rollback` works only after `lvsd allow-apply`"
            } else {
                "the new file stays active; if it is wrong, `lvsd rollback` returns to the former file"
            };
            checks.remedy = Some(remedy.to_owned());
        }
        Ok(checks)
    }

    /// Returns what a reload with `text` would change.
    pub async fn plan(&self, path: PathBuf, text: &[u8], try_checks: bool) -> Answer<Preview> {
        let admit = self.0.site.admission_of(Input::Plan { path: path.clone(), text: text.into() });
        self.0.ask(|reply| ConfigRequest::Plan { path, admit, try_checks, reply }).await
    }
}

async fn reload(context: Arc<RolloutContext>, removal: Removal, user: Option<String>) -> Answer<Applied> {
    let _file_lock = context.file_lock.lock().await;
    let activated = match context.load(LoadKind::Reload(removal), Input::Reload).await? {
        Ok(activated) => activated,
        Err(refusal) => return Ok(Err(refusal)),
    };
    context.state.set_refused_file(None);
    let author = Author { user, ..context.author(Origin::Reload) };
    let _ = context.reloads.send(OperatorFile { text: activated.file.text, author });
    Ok(Ok(activated.applied))
}
