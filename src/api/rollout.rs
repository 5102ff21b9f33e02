//! The routes that change the configuration of all nodes, and list its versions. They are only for root.

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Extension, Json};
use failover::rollout::Absence;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, user};
use super::membership::detached;
use super::openapi::ApiRouter;
use super::realserver::parse_duration;
use super::{Empty, Failure, Reply, refused};
use crate::config::MAX_BYTES;
use crate::membership::members;
use crate::rollout::{ApplyReport, History, Options, Rollout};

const CHANGE: &str = "change the configuration, since a file can run programs as root";

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of the command")]
pub struct ApplyQuery {
    /// The name of the file in error messages.
    pub file: Option<String>,
    /// Only for a rollback: the number or the checksum of the version to return to. Defaults to the version before the current one.
    pub version: Option<String>,
    /// Apply and keep the file even if it stops a service or a VIP.
    pub force: bool,
    /// Also replace files that were edited by hand on other nodes.
    pub overwrite: bool,
    /// Give the file the present members if it has other `nodes`, or no table `cluster`. A rollback always does that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_members: bool,
    /// Apply the file although no other director is running to store it. A rollback always does that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_copy: bool,
    /// Give up the current version, which no running director has. The present members stay, and the change is not reverted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub supersede: bool,
    /// Only plan and try the file.
    pub dry_run: bool,
    /// Return to the former file unless `/v1/confirm` follows within this time, such as `60s`.
    pub confirm: Option<String>,
    /// Refuse the change unless this is the current version.
    pub base: Option<u64>,
    pub comment: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveQuery {
    pub node: String,
    /// Also remove the node if only two voters remain.
    #[serde(default)]
    pub force: bool,
}

impl ApplyQuery {
    fn options(self, headers: &HeaderMap) -> Result<Options, Failure> {
        let absence = if self.supersede {
            Absence::Supersede
        } else if self.single_copy {
            Absence::SingleCopy
        } else {
            Absence::NotAccepted
        };
        let Self { file, force, overwrite, dry_run, keep_members, confirm, base, comment, .. } = self;
        let confirm = confirm.as_deref().map(parse_duration).transpose().map_err(refused)?;
        Ok(Options {
            file_name: file,
            force,
            overwrite,
            dry_run,
            keep_members,
            absence,
            confirm,
            base,
            comment,
            user: user(headers),
            members: None,
        })
    }
}

pub(super) fn router() -> ApiRouter<Rollout> {
    ApiRouter::new()
        .post_text::<ApplyQuery, ApplyReport>(
            "/v1/apply",
            "Tries a file on all nodes, and switches them to it. The header `From` names the user",
            "The configuration file.",
            post(apply).layer(DefaultBodyLimit::max(MAX_BYTES)),
        )
        .post::<ApplyQuery, ApplyReport>("/v1/rollback", "Applies an earlier version again", post(rollback))
        .post::<Empty, Reply>("/v1/confirm", "Keeps the change that awaits its confirmation", post(confirm))
        .get::<(), History>("/v1/history", "Returns the last 100 versions of the configuration", get(history))
        .post::<RemoveQuery, Reply>("/v1/cluster/remove", "Retires a node, alive or dead", post(remove))
        .post::<Empty, Reply>(
            "/v1/cluster/rotate-key",
            "Replaces the key of the heartbeats on all nodes",
            post(rotate_key),
        )
}

async fn apply(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ApplyQuery>,
    headers: HeaderMap,
    text: Bytes,
) -> Result<(StatusCode, Json<ApplyReport>), Failure> {
    caller.require_root(CHANGE)?;
    if query.version.is_some() {
        return Err(refused(
            "`version` is for /v1/rollback; `base` names the version that a file replaces".to_owned(),
        ));
    }
    Ok(response(rollout.apply(&text, query.options(&headers)?).await))
}

async fn rollback(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(mut query): Query<ApplyQuery>,
    headers: HeaderMap,
) -> Result<(StatusCode, Json<ApplyReport>), Failure> {
    caller.require_root(CHANGE)?;
    let version = query.version.take();
    Ok(response(rollout.rollback(version.as_deref(), query.options(&headers)?).await))
}

const fn response(report: ApplyReport) -> (StatusCode, Json<ApplyReport>) {
    (if report.done { StatusCode::OK } else { StatusCode::CONFLICT }, Json(report))
}

async fn confirm(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Reply>, Failure> {
    caller.require_root(CHANGE)?;
    let message = rollout.confirm().await.map_err(|error| refused(format!("{error:#}")))?;
    Ok(Json(Reply { done: true, message }))
}

async fn remove(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(RemoveQuery { node, force }): Query<RemoveQuery>,
    headers: HeaderMap,
) -> Result<Json<Reply>, Failure> {
    caller.require_root("remove a node")?;
    to_its_end(async move { members::remove(&rollout, &node, force, user(&headers)).await }).await
}

async fn rotate_key(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<Reply>, Failure> {
    caller.require_root("replace the key of the heartbeats")?;
    to_its_end(async move { members::rotate_key(&rollout).await }).await
}

async fn to_its_end(
    command: impl Future<Output = anyhow::Result<String>> + Send + 'static,
) -> Result<Json<Reply>, Failure> {
    let message = detached(command).await?;
    Ok(Json(Reply { done: true, message }))
}

async fn history(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<History>, Failure> {
    caller.require_root("read the history, since it quotes the configuration")?;
    rollout.history().await.map(Json).map_err(|error| refused(format!("{error:#}")))
}
