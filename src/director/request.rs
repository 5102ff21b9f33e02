//! What the API can request of the director.

use std::ops::ControlFlow;
use std::path::PathBuf;

use anyhow::anyhow;
use failover::core::Shutdown;
use tokio::sync::oneshot;

use super::candidate::Admit;
use super::cluster::ClusterMember;
use super::command::MoveTarget;
use super::error::Reply;
use super::first_checks::{FirstChecks, ReloadChecks};
use super::loading::{Activated, Job, LoadKind, RolloutStatus};
use super::{
    CibSession, ConnectionNames, Director, FailedCheck, OperatorCommand, Overridden, OverrideCommand,
    Prediction, Preview, RealserverQuery, RequestError,
};
use crate::status::Diagnosis;
use crate::status::usage::Usage;
use crate::support::events::Cause;
use crate::support::faults::FaultKind;
use crate::support::object::Object;

/// What `rollout`, which owns `lvsd.toml` and its versions, requests. The director only answers.
pub enum ConfigRequest {
    /// Makes a configuration the active one.
    Load {
        kind: LoadKind,
        admit: Admit,
        reply: Reply<Activated>,
    },
    /// Returns what a load would change.
    Plan {
        /// The file's name in errors.
        path: PathBuf,
        admit: Admit,
        /// Also runs the new and changed checks, including their programs.
        try_checks: bool,
        reply: Reply<Preview>,
    },
    /// Returns how the services and VIPs fare that the last version has changed.
    ReadFirstChecks {
        reply: oneshot::Sender<FirstChecks>,
    },
    /// Returns the first results of the checks that the last reload has changed.
    ReadReloadChecks {
        reply: oneshot::Sender<ReloadChecks>,
    },
    SetStatus(RolloutStatus),
    /// Tells that the active version has replaced `lvsd.toml`, which a reload may have refused.
    ForgetRefusal,
}

pub enum Request {
    Config(ConfigRequest),
    /// Tells why the status page is not served, or that this fault has ended.
    SetPageError(Option<String>, Cause),
    /// Runs `lvsd doctor` on this director, for one service or for all.
    Examine {
        service: Option<String>,
        reply: oneshot::Sender<Result<Diagnosis, RequestError>>,
    },
    /// Returns what a command would do.
    Predict {
        command: OperatorCommand,
        reply: Reply<Prediction>,
    },
    SetOverride {
        /// The commands take effect together or not at all.
        commands: Vec<OverrideCommand>,
        /// The name of the token, if the command came through the status page.
        token: Option<String>,
        reply: Reply<Overridden>,
    },
    /// Asks the directors that forward how they use a realserver now.
    ReadUsage {
        query: RealserverQuery,
        reply: Reply<Usage>,
    },
    /// Returns the names for the entries of the connection table.
    NameConnections {
        reply: Reply<ConnectionNames>,
    },
    ListFailedChecks {
        reply: Reply<Vec<FailedCheck>>,
    },
    /// Puts a node into standby, or back online. `None` is this node.
    SetStandby {
        node: Option<String>,
        standby: bool,
        token: Option<String>,
        reply: Reply,
    },
    MoveVip {
        vip: String,
        target: MoveTarget,
        token: Option<String>,
        reply: Reply,
    },
    /// Keeps a VIP where it is while the daemon there is stopped. With `force`, its lease need not be enforced.
    UnmanageVip {
        vip: String,
        force: bool,
        reply: Reply,
    },
    /// Returns an unmanaged VIP to the cluster's control. With `force`, the host that has the VIP is known to be down.
    ManageVip {
        vip: String,
        force: bool,
        reply: Reply,
    },
    /// Resets the fail count of a VIP on one node, or on all.
    CleanUpVip {
        vip: String,
        node: Option<String>,
        reply: Reply,
    },
    /// Sends a test message to each recipient of alerts.
    TestAlerts {
        reply: Reply,
    },
    /// Opens a session for reading and replacing the cluster's CIB.
    OpenCib {
        reply: oneshot::Sender<Result<CibSession, RequestError>>,
    },
    /// Publishes the director's status unless it was published just before.
    PublishStatus {
        reply: oneshot::Sender<()>,
    },
    /// Returns whether the figures of the status snapshot with the number `since` are still current.
    IsIdle {
        since: u64,
        reply: oneshot::Sender<bool>,
    },
    /// Hands the VIPs over, and ends the director. Everything else stays in the kernel.
    Stop(Shutdown),
    /// Removes everything that lvsd owns from the kernel, and ends the director.
    Release {
        reply: Reply,
    },
    /// Like `Release`, for a former member. A director that is also a realserver gives up only its VIPs.
    Retire,
}

impl Director {
    /// Handles an API request. Returns `Break` if the request ends the director.
    pub(super) async fn on_request(&mut self, request: Request) -> ControlFlow<anyhow::Result<()>> {
        let cluster = self.cluster.as_ref();
        match request {
            Request::Config(request) => self.on_config_request(request).await,
            Request::SetPageError(error, cause) => {
                self.faults.set(FaultKind::Page, "status", error, cause);
                self.status.invalidate();
            }
            Request::Examine { service, reply } => self.examine(service, reply).await,
            Request::Predict { command, reply } => answer(reply, self.predict(command)),
            Request::SetOverride { commands, token, reply } => self.set_override(commands, token, reply),
            Request::NameConnections { reply } => answer(reply, self.connection_names()),
            Request::ListFailedChecks { reply } => answer(reply, Ok(self.failed_checks().await)),
            Request::ReadUsage { query, reply } => self.read_usage(&query, reply),
            Request::SetStandby { node, standby, token, reply } => {
                self.on_standby(node.as_deref(), standby, token.as_deref(), reply)
            }
            Request::MoveVip { vip, target, token, reply } => {
                run_in_background(cluster, reply, |member| {
                    Ok(member.run_command(member.move_vip(&vip, &target)?, token.as_deref()))
                });
            }
            Request::CleanUpVip { vip, node, reply } => {
                run_in_background(cluster, reply, |member| {
                    Ok(member.run_command(member.clean_up(&vip, node.as_deref())?, None))
                });
            }
            Request::UnmanageVip { vip, force, reply } => {
                run_in_background(cluster, reply, |member| {
                    member.maintain(
                        &vip,
                        "an operator turns failover off for the VIP (`lvsd vip unmanage`)",
                        move |maintenance| maintenance.unmanage(force),
                    )
                });
            }
            Request::ManageVip { vip, force, reply } => {
                run_in_background(cluster, reply, |member| {
                    member.maintain(
                        &vip,
                        "an operator turns failover on again for the VIP (`lvsd vip manage`)",
                        move |maintenance| maintenance.manage(force),
                    )
                });
            }
            Request::TestAlerts { reply } => {
                let test = self.alerts.test();
                tokio::spawn(async move { answer(reply, test.await.map_err(RequestError::AlertTest)) });
            }
            Request::OpenCib { reply } => {
                let session = cluster.map(|member| member.cib_session(&self.config));
                answer(reply, session.ok_or(RequestError::Alone));
            }
            Request::PublishStatus { reply } => {
                self.publish_status().await;
                answer(reply, ());
            }
            Request::IsIdle { since, reply } => {
                let is_passive = cluster.is_none() && !self.realservers.health().has_checks();
                let is_idle =
                    is_passive && self.status.is_current(since, self.loader.file(), &self.reconciler);
                answer(reply, is_idle);
            }
            Request::Stop(shutdown) => {
                self.hand_over(shutdown).await;
                return ControlFlow::Break(Ok(()));
            }
            Request::Release { reply } => return self.on_release(reply).await,
            // In a cluster, only a local node has addresses that do not move.
            Request::Retire if !self.reconciler.state().addresses.is_empty() => {
                self.leave(Shutdown::Stop, true).await;
                return ControlFlow::Break(Ok(()));
            }
            Request::Retire => {
                let (unread_reply, _) = oneshot::channel();
                return self.on_release(unread_reply).await;
            }
        }
        ControlFlow::Continue(())
    }

    async fn on_config_request(&mut self, request: ConfigRequest) {
        match request {
            ConfigRequest::Load { kind, admit, reply } => {
                self.loader.load(&self.config, Job::Load { kind, reply }, admit);
            }
            ConfigRequest::Plan { path, admit, try_checks, reply } => {
                self.loader.load(&self.config, Job::Preview { path, try_checks, reply }, admit);
            }
            ConfigRequest::ReadFirstChecks { reply } => self.answer_first_checks(reply).await,
            ConfigRequest::ReadReloadChecks { reply } => self.answer_reload_checks(reply).await,
            ConfigRequest::SetStatus(status) => {
                self.loader.set_rollout_status(status);
                self.status.invalidate();
            }
            ConfigRequest::ForgetRefusal => {
                self.loader.forget_refusal();
                self.status.invalidate();
            }
        }
    }

    fn on_standby(&mut self, node: Option<&str>, standby: bool, token: Option<&str>, reply: Reply) {
        if !self.is_standalone_node(node) {
            return run_in_background(self.cluster.as_ref(), reply, |member| {
                Ok(member.run_command(member.set_standby(node, standby)?, token))
            });
        }
        // The event of `set_standby` does not name the token of a command from the status page.
        if token.is_some()
            && let Ok(what) = self.standby_effect(standby)
        {
            self.events.record_command(Object::Node(self.node.clone()), what, token);
        }
        match self.set_standby(standby) {
            Ok(message) => self.storage.reply_when_saved(reply, message),
            refused => answer(reply, refused),
        }
    }

    async fn on_release(&mut self, reply: Reply) -> ControlFlow<anyhow::Result<()>> {
        let was_member = self.cluster.is_some();
        let result = self.release().await;
        let is_released = result.is_ok();
        answer(reply, result);
        if is_released {
            return ControlFlow::Break(Ok(()));
        }
        // Exit after a failed `lvsd release`: this director has left the cluster, and only a restart joins it again.
        if was_member {
            let error = "the release failed after this director had left the cluster, so the daemon exits";
            return ControlFlow::Break(Err(anyhow!(error)));
        }
        ControlFlow::Continue(())
    }
}

fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    // The client may have disconnected.
    let _ = reply.send(value);
}

/// Runs a command of the cluster in a task of its own, so that the director does not wait for its effect.
fn run_in_background<F>(
    cluster: Option<&ClusterMember>,
    reply: Reply,
    prepare: impl FnOnce(&ClusterMember) -> Result<F, RequestError>,
) where
    F: Future<Output = Result<String, RequestError>> + Send + 'static,
{
    match cluster.ok_or(RequestError::Alone).and_then(prepare) {
        Ok(command) => {
            tokio::spawn(async move { answer(reply, command.await) });
        }
        Err(error) => answer(reply, Err(error)),
    }
}
