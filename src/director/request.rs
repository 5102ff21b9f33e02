//! What the API can request of the director, and why a request fails.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use tokio::sync::oneshot;

use super::cluster::ClusterMember;
use super::loading::Job;
use super::{CibSession, Director, OverrideCommand, Preview};
use crate::cluster::{EditError, SettingsError};
use crate::config::{Report, Source};
use crate::kernel::KernelError;
use crate::reconcile::state::StoreError;
use crate::reconcile::{ApplyError, ReleaseError};
use crate::status::Diagnosis;

/// Receives a sentence about the result.
pub(super) type Reply = oneshot::Sender<Result<String, RequestError>>;

pub enum Request {
    /// Reads the configuration file again. `cut` ends connections instead of draining them.
    Reload {
        cut: bool,
        reply: Reply,
    },
    /// Returns what a reload with this text of a file would change.
    Plan {
        path: PathBuf,
        text: Vec<u8>,
        reply: oneshot::Sender<Result<Preview, RequestError>>,
    },
    /// Examines this director with one service, or with all.
    Examine {
        service: Option<String>,
        reply: oneshot::Sender<Result<Diagnosis, RequestError>>,
    },
    SetOverride {
        command: OverrideCommand,
        reply: Reply,
    },
    /// Puts a node into standby or ends that. `None` is this node.
    SetStandby {
        node: Option<String>,
        standby: bool,
        reply: Reply,
    },
    MoveVip {
        vip: String,
        target: MoveTarget,
        reply: Reply,
    },
    /// Keeps a VIP where it is while the daemon there is stopped.
    UnmanageVip {
        vip: String,
        reply: Reply,
    },
    /// Ends that. With `force`, the host that has the VIP is known to be down.
    ManageVip {
        vip: String,
        force: bool,
        reply: Reply,
    },
    /// Removes the failures of a VIP on one node, or on all.
    CleanUpVip {
        vip: String,
        node: Option<String>,
        reply: Reply,
    },
    /// Sends a test message to each recipient of alerts.
    TestAlerts {
        reply: Reply,
    },
    /// Returns access to the cluster's document.
    OpenCib {
        reply: oneshot::Sender<Result<CibSession, RequestError>>,
    },
    /// Publishes the status unless it was published just before.
    PublishStatus {
        reply: oneshot::Sender<()>,
    },
    /// Returns whether no figure has changed since the status with this number.
    IsIdle {
        since: u64,
        reply: oneshot::Sender<bool>,
    },
    /// Hands the VIPs over, and ends the director. Everything else stays in the kernel.
    Stop,
    /// Removes everything that lvsd owns from the kernel, and ends the director.
    Release {
        reply: Reply,
    },
}

/// Where an operator moves a VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoveTarget {
    Node(String),
    /// The best other node.
    Elsewhere,
    /// Where the cluster places it.
    Anywhere,
}

/// Why a request failed. It has changed nothing, except for [`Pending`](Self::Pending) and failed releases.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0}")]
    File(Report),
    #[error("{}, or a file that it names, was not read within {limit:?}: its disk may hang", path.display())]
    Unread { path: PathBuf, limit: Duration },
    /// The change of the cluster's configuration needs a restart.
    #[error(transparent)]
    Cluster(#[from] SettingsError),
    /// The cluster's document was not changed.
    #[error(transparent)]
    Unchanged(#[from] EditError),
    #[error("this director is standalone; the file has no [cluster]")]
    Alone,
    #[error("vip {vip} cannot move to {node}: {why}")]
    Nowhere { vip: String, node: String, why: String },
    #[error(
        "vip {vip} is routed: several directors serve it at the same time, so it has no owner. To take a director out of \
         service, run `lvsd node standby NODE`; `lvsd vip explain {vip}` shows who advertises it"
    )]
    Routed { vip: String },
    /// A VIP cannot be managed or unmanaged now.
    #[error("vip {vip}: {why}")]
    Unmanageable { vip: String, why: String },
    /// The cluster has the command, but has not carried it out in time.
    #[error("{object}: accepted, but not completed: {why}")]
    Pending { object: String, why: String },
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The active configuration does not have this source of realservers, so there is no earlier result.
    #[error("cannot find the realservers of {from}: {why}; nothing was changed")]
    Undiscovered { from: Source, why: String },
    #[error("{0}")]
    NoInterface(String),
    /// Others have added services of the configuration.
    #[error(
        "the kernel already has {}, not created by lvsd and different from the file: {}\n\
         run `ipvsadm -D` to delete such services, or `lvsd run --adopt` to take them over",
        if .0.len() == 1 { "a service" } else { "services" },
        .0.join(", ")
    )]
    Foreign(Vec<String>),
    /// The configuration has no object of this name.
    #[error("there is no {what} {name:?}; the {what}s are {}", .present.join(", "))]
    Unknown { what: &'static str, name: String, present: Vec<String> },
    #[error(
        "the file uses snat, masquerade, source_nat or via = \"vip\", but there is no program nft on this machine: install the package nftables"
    )]
    NoNft,
    #[error(
        "the cluster's document is full: overrides may take 32 KiB of it. `lvsd cib query` lists them. End some with \
         `lvsd realserver enable`, or leave out the service: then one override is for all services of a realserver"
    )]
    TooManyOverrides,
    #[error("no examination: {0}; try again")]
    Examination(&'static str),
    /// Not every recipient has got the test message.
    #[error("{0}")]
    AlertTest(String),
}

impl RequestError {
    /// The refusal for the operator who has asked. Unlike the other forms, it has excerpts of the file.
    #[must_use]
    pub fn for_caller(&self) -> String {
        match self {
            Self::File(report) => report.with_excerpts(false).to_string(),
            other => other.to_string(),
        }
    }

    /// The refusal in one line.
    #[must_use]
    pub fn headline(&self) -> String {
        match self {
            Self::File(report) => report.headline(),
            other => other.to_string().replace('\n', "; "),
        }
    }
}

impl Director {
    /// Breaks if the request ends the director.
    pub(super) async fn on_request(&mut self, request: Request) -> ControlFlow<anyhow::Result<()>> {
        match request {
            Request::Reload { cut, reply } => self.load(Job::Reload { cut, reply }),
            Request::Plan { path, text, reply } => self.load(Job::Preview { path, text, reply }),
            Request::Examine { service, reply } => self.examine(service, reply).await,
            Request::SetOverride { command, reply } => self.set_override(command, reply),
            Request::SetStandby { node, standby, reply } if self.is_alone(node.as_deref()) => {
                match self.set_standby(standby) {
                    Ok(message) => self.reply_when_saved(reply, message),
                    refused => drop(reply.send(refused)),
                }
            }
            Request::SetStandby { node, standby, reply } => {
                self.run_in_background(reply, |member| {
                    Ok(member.set_standby(node.as_deref(), standby)?.run())
                });
            }
            Request::MoveVip { vip, target, reply } => {
                self.run_in_background(reply, |member| Ok(member.move_vip(&vip, &target)?.run()));
            }
            Request::CleanUpVip { vip, node, reply } => {
                self.run_in_background(reply, |member| Ok(member.clean_up(&vip, node.as_deref())?.run()));
            }
            Request::UnmanageVip { vip, reply } => {
                self.run_in_background(reply, |member| Ok(member.maintain(&vip, "is unmanaged")?.unmanage()));
            }
            Request::ManageVip { vip, force, reply } => {
                self.run_in_background(reply, |member| {
                    Ok(member.maintain(&vip, "is managed again")?.manage(force))
                });
            }
            Request::TestAlerts { reply } => {
                let test = self.alerts.test();
                tokio::spawn(async move { drop(reply.send(test.await.map_err(RequestError::AlertTest))) });
            }
            Request::OpenCib { reply } => {
                drop(reply.send(self.member().map(|member| member.cib_session(&self.config))));
            }
            Request::PublishStatus { reply } => {
                self.publish_status().await;
                let _ = reply.send(());
            }
            Request::IsIdle { since, reply } => drop(reply.send(self.is_idle_since(since))),
            Request::Stop => {
                self.hand_over().await;
                return ControlFlow::Break(Ok(()));
            }
            Request::Release { reply } => {
                let was_member = self.cluster.is_some();
                let result = self.release().await;
                let is_released = result.is_ok();
                drop(reply.send(result));
                if is_released {
                    return ControlFlow::Break(Ok(()));
                }
                // Only a start joins the cluster again.
                if was_member {
                    let error =
                        "the release failed after this director had left the cluster, so the daemon exits";
                    return ControlFlow::Break(Err(anyhow!(error)));
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Whether `node` is this one, and has no cluster.
    fn is_alone(&self, node: Option<&str>) -> bool {
        self.cluster.is_none() && node.is_none_or(|node| node.eq_ignore_ascii_case(&self.node))
    }

    fn member(&self) -> Result<&ClusterMember, RequestError> {
        self.cluster.as_ref().ok_or(RequestError::Alone)
    }

    /// Runs a command of the cluster in a task of its own, so that the director does not wait for its effect.
    fn run_in_background<F>(
        &self,
        reply: Reply,
        prepare: impl FnOnce(&ClusterMember) -> Result<F, RequestError>,
    ) where
        F: Future<Output = Result<String, RequestError>> + Send + 'static,
    {
        match self.member().and_then(prepare) {
            Ok(command) => drop(tokio::spawn(async move { drop(reply.send(command.await)) })),
            Err(refusal) => drop(reply.send(Err(refusal))),
        }
    }
}
