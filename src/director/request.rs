//! What the API can request of the director.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::anyhow;
use failover::core::Shutdown;
use jiff::Timestamp;
use tokio::sync::{broadcast, oneshot};

use super::cluster::ClusterMember;
use super::error::Reply;
use super::first_checks::FirstChecks;
use super::loading::{ActiveFile, Input, Job, RolloutStatus};
use super::{
    Applied, CibSession, ConnectionNames, Director, FailedCheck, OperatorCommand, Overridden,
    OverrideCommand, Prediction, Preview, RealserverQuery, RequestError,
};
use crate::status::Diagnosis;
use crate::status::usage::Usage;
use crate::support::object::Object;

pub enum Request {
    /// Reads the configuration file again. `cut` ends connections instead of draining them.
    Reload {
        cut: bool,
        user: Option<String>,
        reply: oneshot::Sender<Result<Applied, RequestError>>,
    },
    /// Reloads with this text in place of the content of the configuration file. Other reloads then wait for `ResumeReloads`, since they
    /// would read the former file.
    Load {
        text: Arc<[u8]>,
        reply: Reply<Applied>,
    },
    /// Returns the path of the file with the keys of the heartbeats.
    LocateKeys {
        reply: oneshot::Sender<Option<PathBuf>>,
    },
    /// Reads those keys again.
    LoadKeys {
        reply: Reply<Applied>,
    },
    /// Returns how the services fare that the last `Load` has changed.
    ReadFirstChecks {
        reply: oneshot::Sender<FirstChecks>,
    },
    /// Returns the active file, and a queue of the files that become active later.
    WatchFiles {
        reply: oneshot::Sender<(ActiveFile, broadcast::Receiver<ActiveFile>)>,
    },
    ResumeReloads,
    /// Tells that the active version has replaced the configuration file, which a reload may have refused.
    ForgetRefusal,
    SetRolloutStatus(RolloutStatus),
    /// Tells why the status page is not served, or that this fault has ended.
    SetPageError(Option<String>),
    /// Returns what a reload with this configuration text would change.
    Plan {
        path: PathBuf,
        text: Vec<u8>,
        /// Also runs the new and changed checks, including their programs.
        try_checks: bool,
        /// Whether the text is a version of the cluster, in which other nodes may have joined or left.
        is_version: bool,
        reply: oneshot::Sender<Result<Preview, RequestError>>,
    },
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
        command: OverrideCommand,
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
    /// Keeps a VIP where it is while the daemon there is stopped.
    UnmanageVip {
        vip: String,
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

/// Where an operator moves a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTarget {
    Node(String),
    /// Moves the VIP to the best node other than its current owner.
    Elsewhere,
    /// Undoes an earlier move, so that the cluster chooses the VIP's node.
    Anywhere,
}

impl Director {
    /// Handles an API request. Returns `Break` if the request ends the director.
    pub(super) async fn on_request(&mut self, request: Request) -> ControlFlow<anyhow::Result<()>> {
        let cluster = self.cluster.as_ref();
        match request {
            Request::Reload { cut, user, reply } => {
                self.loader.load(&self.config, Job::Reload { cut, input: Input::File(user), reply })
            }
            Request::Load { text, reply } => {
                self.loader.load(&self.config, Job::Reload { cut: false, input: Input::Version(text), reply })
            }
            Request::LocateKeys { reply } => {
                drop(reply.send(self.config.cluster.as_ref().map(|it| it.keys.clone())))
            }
            Request::LoadKeys { reply } => {
                self.loader.load(&self.config, Job::Reload { cut: false, input: Input::Active, reply })
            }
            Request::ReadFirstChecks { reply } => {
                let checks = self.first_checks();
                tokio::spawn(async move { drop(reply.send(checks.await)) });
            }
            Request::WatchFiles { reply } => drop(reply.send(self.loader.watch_files(&self.config))),
            Request::ResumeReloads => self.loader.resume_reloads(&self.config),
            Request::ForgetRefusal => {
                self.loader.forget_refusal();
                self.status.invalidate();
            }
            Request::SetRolloutStatus(status) => {
                self.loader.rollout = (Timestamp::now(), status);
                self.status.invalidate();
            }
            Request::SetPageError(error) => {
                self.page.set_error(error);
                self.status.invalidate();
            }
            Request::Plan { path, text, try_checks, is_version, reply } => {
                self.loader.load(&self.config, Job::Preview { path, text, try_checks, is_version, reply })
            }
            Request::Examine { service, reply } => self.examine(service, reply).await,
            Request::Predict { command, reply } => drop(reply.send(self.predict(command))),
            Request::SetOverride { command, token, reply } => self.set_override(command, token, reply),
            Request::NameConnections { reply } => drop(reply.send(self.connection_names())),
            Request::ListFailedChecks { reply } => drop(reply.send(Ok(self.failed_checks().await))),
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
            Request::UnmanageVip { vip, reply } => {
                run_in_background(cluster, reply, |member| {
                    member.maintain(&vip, "is unmanaged", async |it| it.unmanage().await)
                });
            }
            Request::ManageVip { vip, force, reply } => {
                run_in_background(cluster, reply, |member| {
                    member.maintain(&vip, "is managed again", move |it| it.manage(force))
                });
            }
            Request::TestAlerts { reply } => {
                let test = self.alerts.test();
                tokio::spawn(async move { drop(reply.send(test.await.map_err(RequestError::AlertTest))) });
            }
            Request::OpenCib { reply } => {
                drop(
                    reply.send(
                        cluster.ok_or(RequestError::Alone).map(|member| member.cib_session(&self.config)),
                    ),
                );
            }
            Request::PublishStatus { reply } => {
                self.publish_status().await;
                let _ = reply.send(());
            }
            Request::IsIdle { since, reply } => {
                let is_passive = cluster.is_none() && !self.realservers.health().has_checks();
                let _ = reply
                    .send(is_passive && self.status.is_current(since, self.loader.file(), &self.reconciler));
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
            Request::Retire => return self.on_release(oneshot::channel().0).await,
        }
        ControlFlow::Continue(())
    }

    fn on_standby(&mut self, node: Option<&str>, standby: bool, token: Option<&str>, reply: Reply) {
        if !self.is_standalone_node(node) {
            return run_in_background(self.cluster.as_ref(), reply, |member| {
                Ok(member.run_command(member.set_standby(node, standby)?, token))
            });
        }
        if let (Some(_), Ok(what)) = (token, self.standby_effect(standby)) {
            self.events.record_command(Object::Node(self.node.clone()), what, token);
        }
        match self.set_standby(standby) {
            Ok(message) => self.storage.reply_when_saved(reply, message),
            refused => drop(reply.send(refused)),
        }
    }

    async fn on_release(&mut self, reply: Reply) -> ControlFlow<anyhow::Result<()>> {
        let was_member = self.cluster.is_some();
        let result = self.release().await;
        let is_released = result.is_ok();
        drop(reply.send(result));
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

/// Runs a command of the cluster in a task of its own, so that the director does not wait for its effect.
fn run_in_background<F>(
    cluster: Option<&ClusterMember>,
    reply: Reply,
    prepare: impl FnOnce(&ClusterMember) -> Result<F, RequestError>,
) where
    F: Future<Output = Result<String, RequestError>> + Send + 'static,
{
    match cluster.ok_or(RequestError::Alone).and_then(prepare) {
        Ok(command) => drop(tokio::spawn(async move { drop(reply.send(command.await)) })),
        Err(error) => drop(reply.send(Err(error))),
    }
}
