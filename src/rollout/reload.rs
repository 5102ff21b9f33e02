//! `lvsd reload` and `lvsd plan`, which concern only this node. A reload and a switch to a version wait for each other.

use std::path::PathBuf;
use std::sync::Arc;

use failover::rollout::{Author, Origin};

use super::Rollout;
use super::admit::Input;
use super::context::{Answer, OperatorFile, RolloutContext, ShuttingDown};
use crate::director::{Applied, ConfigRequest, LoadKind, Preview, ReloadChecks, Removal};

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
    context.state.set_file_without_cluster(None);
    let author = Author { user, ..context.author(Origin::Reload) };
    let _ = context.reloads.send(OperatorFile { text: activated.file.text, author });
    Ok(Ok(activated.applied))
}
