//! The routes of `lvsd cluster init` and `lvsd cluster recover`. They are only for root.

use std::sync::Arc;

use axum::extract::Query;
use axum::routing::post;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::openapi::ApiRouter;
use super::{Failure, refused};
use crate::membership::founding::{Founder, Founding, Progress};

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct InitQuery {
    /// The name of the cluster.
    pub name: Option<String>,
    /// This director's addresses for heartbeats, separated by commas.
    pub links: Option<String>,
    /// Accept the warnings, and found the cluster. Otherwise nothing changes.
    pub yes: bool,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RecoverQuery {
    /// Confirm that the silent nodes are off, and recover the cluster. Otherwise nothing changes.
    pub yes: bool,
}

/// How far this director has become a cluster of one.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FoundingReply {
    pub done: bool,
    /// What the command did, or why it failed.
    pub message: String,
    /// Whether the cluster works. After the request with `yes`, the daemon restarts; repeat the request until this is true.
    pub complete: bool,
    /// The consequences that `yes` accepts.
    pub warnings: Vec<String>,
    /// The configuration file, to whose directory the daemon needs write access.
    pub file: String,
}

pub(super) fn router() -> ApiRouter {
    ApiRouter::new()
        .post::<InitQuery, FoundingReply>(
            "/v1/cluster/init",
            "Turns this director into a cluster of one. Only for root",
            post(init),
        )
        .post::<RecoverQuery, FoundingReply>(
            "/v1/cluster/recover",
            "Makes this director the only member of its cluster. Only for root",
            post(recover),
        )
}

async fn init(
    Extension(founder): Extension<Arc<Founder>>,
    Extension(caller): Extension<Caller>,
    Query(InitQuery { name, links, yes }): Query<InitQuery>,
) -> Result<Json<FoundingReply>, Failure> {
    caller.require_root("found a cluster")?;
    let parse =
        |link: &str| link.parse().map_err(|_| refused(format!("links: {link:?} is not an IP address")));
    let links = links.iter().flat_map(|list| list.split(',')).map(parse).collect::<Result<_, _>>()?;
    run(founder, Founding::Init { name, links }, yes).await
}

async fn recover(
    Extension(founder): Extension<Arc<Founder>>,
    Extension(caller): Extension<Caller>,
    Query(RecoverQuery { yes }): Query<RecoverQuery>,
) -> Result<Json<FoundingReply>, Failure> {
    caller.require_root("recover a cluster")?;
    run(founder, Founding::Recover, yes).await
}

async fn run(founder: Arc<Founder>, command: Founding, yes: bool) -> Result<Json<FoundingReply>, Failure> {
    let file = std::path::absolute(founder.file()).unwrap_or_else(|_| founder.file().to_owned());
    let reply = FoundingReply { done: true, file: file.display().to_string(), ..FoundingReply::default() };
    let progress = founder.run(command, yes).await.map_err(|error| refused(format!("{error:#}")))?;
    Ok(Json(match progress {
        Progress::Possible(warnings) => {
            FoundingReply { message: "nothing has changed yet".to_owned(), warnings, ..reply }
        }
        Progress::Starting => FoundingReply { message: "the cluster is starting".to_owned(), ..reply },
        Progress::Complete(message) => FoundingReply { message, complete: true, ..reply },
    }))
}
