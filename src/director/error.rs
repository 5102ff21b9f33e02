//! Why a request to the director fails.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::cluster::{EditError, SettingsError};
use crate::config::text::operand;
use crate::config::{Config, Report, Source};
use crate::kernel::KernelError;
use crate::realservers::minimum::TooFew;
use crate::reconcile::state::StoreError;
use crate::reconcile::{ApplyError, ReleaseError};
use crate::support::object::Object;

/// The channel that answers an operator's request with an error or the result, which is usually a sentence.
pub(super) type Reply<T = String> = oneshot::Sender<Result<T, RequestError>>;

/// Why a request to the director failed. It has changed nothing, except for [`Pending`](Self::Pending), a failed `lvsd release`,
/// and perhaps [`NoAgreement`](Self::NoAgreement).
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("{0}")]
    File(Report),
    #[error("{}, or a file that it names, was not read within {limit:?}; check whether its disk hangs", path.display())]
    Unread { path: PathBuf, limit: Duration },
    /// The change of the cluster's configuration needs a restart.
    #[error(transparent)]
    Cluster(#[from] SettingsError),
    /// The file of a start has outdated members, and the stored version cannot stand in for that file.
    #[error(transparent)]
    Outdated(anyhow::Error),
    /// The edit of the cluster's CIB failed.
    #[error(transparent)]
    Unchanged(#[from] EditError),
    #[error("this director is standalone, because its configuration has no [cluster]")]
    Alone,
    #[error("vip {vip} cannot move to {node}: {why}")]
    Nowhere { vip: String, node: String, why: String },
    #[error(
        "vip {vip} is routed, so several directors serve it and it has no owner. To take a director out \
         of service, run `lvsd node standby NODE`; `lvsd vip explain {}` shows who advertises it",
        operand(.vip)
    )]
    Routed { vip: String },
    /// A VIP cannot be managed or unmanaged now.
    #[error("vip {vip}: {why}")]
    Unmanageable { vip: String, why: String },
    /// The cluster has accepted the operator's command, but has not carried it out in time.
    #[error("the command for {object} was accepted, but is not complete: {why}")]
    Pending { object: Object, why: String },
    #[error(transparent)]
    Kernel(#[from] KernelError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    /// The lookup of a DNS name or realserver file failed. It is not in the active configuration, so there is no earlier result to use.
    #[error("cannot find the realservers of {from}: {why}; nothing was changed")]
    Undiscovered { from: Source, why: String },
    #[error("{0}")]
    NoInterface(String),
    /// The kernel already has IPVS services of the configuration, which other programs have added.
    #[error(
        "the kernel already has {} that lvsd did not create, with other settings than the configuration: {}\nrun `ipvsadm -D` to delete such services, or `lvsd run --adopt` to take them over",
        if .0.len() == 1 { "a service" } else { "services" },
        .0.join(", ")
    )]
    Foreign(Vec<String>),
    /// The configuration has no object of this name.
    #[error("there is no {what} {name:?}; {}", known(what, .present))]
    Unknown { what: &'static str, name: String, present: Vec<String> },
    /// No single override selects exactly the realservers at this address.
    #[error("several realservers have the address {address}; run the command for each that you mean: {}", .names.join(", "))]
    Ambiguous { address: String, names: Vec<String> },
    #[error(
        "the configuration uses snat, masquerade, source_nat, ftp, marks for several ports, conntrack, \
         notrack, keep_source or via = \"vip\", but there is no program nft on this machine; install the \
         package nftables"
    )]
    NoNft,
    #[error(
        "the cluster document has no room for further overrides (32 KiB); `lvsd cib query` lists them. \
         End some with `lvsd realserver enable`, or omit the service, so that one override covers all \
         services of a realserver"
    )]
    TooManyOverrides,
    #[error(transparent)]
    TooFew(#[from] TooFew),
    /// The cluster cannot order a command with `--keep` among those on other directors.
    #[error(
        "--keep needs the agreement of the cluster, but {0}. `lvsd status` shows the nodes; repeat the command when they hear each other"
    )]
    NoAgreement(String),
    #[error("this node is a witness, which knows no services and realservers; run the command on a director")]
    Witness,
    #[error("lvsd doctor cannot examine this director, because {0}; try again")]
    Examination(&'static str),
    /// Not every recipient has got the test alert.
    #[error("{0}")]
    AlertTest(String),
}

fn known(what: &str, names: &[String]) -> String {
    if names.is_empty() {
        format!("there are no {what}s")
    } else {
        format!("the {what}s are {}", names.join(", "))
    }
}

impl RequestError {
    /// The error for names that select no realserver.
    pub(super) fn unknown_realserver(config: &Config, service: Option<&str>, realserver: String) -> Self {
        if config.is_witness {
            return Self::Witness;
        }
        let names = || config.services.iter().map(|known| known.name.to_string());
        if let Some(name) = service.filter(|name| names().all(|known| known != *name)) {
            return Self::Unknown { what: "service", name: name.to_owned(), present: names().collect() };
        }
        let mut seen = BTreeSet::new();
        let mut present = Vec::new();
        for (its_service, member) in config.realservers() {
            let is_selected = service.is_none_or(|name| name == its_service.name.as_str());
            if is_selected && !seen.contains(&member.name) {
                seen.insert(&member.name);
                present.push(member.name.to_string());
            }
        }
        Self::Unknown { what: "realserver", name: realserver, present }
    }

    /// The error message for the operator who made the request. Unlike the other forms, it has excerpts of the configuration file.
    #[must_use]
    pub fn for_caller(&self) -> String {
        match self {
            Self::File(report) => report.with_excerpts(false).to_string(),
            other => other.to_string(),
        }
    }

    /// Why the request failed, in one line.
    #[must_use]
    pub fn headline(&self) -> String {
        match self {
            Self::File(report) => report.headline(),
            other => other.to_string().replace('\n', "; "),
        }
    }
}
