//! The routes that plan and reload a configuration.

use std::path::PathBuf;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, user};
use super::openapi::ApiRouter;
use super::{Failure, answer_of};
use crate::config::{Difference, MAX_BYTES};
use crate::director::{Applied, Preview, ReloadChecks, Removal};
use crate::realservers::checks::trial::Tried;
use crate::rollout::Rollout;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ReloadQuery {
    /// Delete removed realservers without draining them.
    pub now: bool,
}

/// Names the configuration file to plan a reload with. The request body holds the file's content.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanQuery {
    /// The path of the configuration file. It must be absolute, since relative paths in the file are resolved against it.
    pub file: PathBuf,
    /// Also run the new and changed checks once. Users other than root get status 403.
    #[serde(default, rename = "try", skip_serializing_if = "std::ops::Not::not")]
    pub try_checks: bool,
}

/// What a reload with a file would change.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Planned {
    pub done: bool,
    /// A summary of the changes, or the reason why a reload would be refused.
    pub message: String,
    #[serde(default)]
    pub changes: Vec<String>,
    /// The effects of the changes on the host and on other services.
    #[serde(default)]
    pub notes: Vec<String>,
    /// How the file differs from the active one. Only root gets the details.
    #[serde(default)]
    pub differences: Vec<Difference>,
    /// The results of the new and changed checks, with `try`.
    #[serde(default)]
    pub tried: Option<Vec<Tried>>,
}

/// What a reload has changed.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Reloaded {
    pub done: bool,
    /// A summary of the changes, or the reason why the reload was refused.
    pub message: String,
    /// How the file differs from the former one. Only root gets the details.
    #[serde(default)]
    pub differences: Vec<Difference>,
}

impl From<Preview> for Planned {
    fn from(Preview { differences, changes, summary, notes, tried, .. }: Preview) -> Self {
        Self { done: true, message: summary, changes, notes, differences, tried }
    }
}

pub(super) fn router() -> ApiRouter<Rollout> {
    ApiRouter::new()
        .post_text::<PlanQuery, Planned>(
            "/v1/plan",
            "Returns what a reload with a file would change",
            "The configuration file.",
            post(plan).layer(DefaultBodyLimit::max(MAX_BYTES)),
        )
        .post::<ReloadQuery, Reloaded>("/v1/reload", "Reloads the configuration file", post(reload))
        .get::<(), ReloadChecks>(
            "/v1/reload/checks",
            "Returns the first results of the checks that the last reload has changed",
            get(reload_checks),
        )
}

async fn plan(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(PlanQuery { file, try_checks }): Query<PlanQuery>,
    text: Bytes,
) -> Result<Json<Planned>, Failure> {
    if try_checks {
        caller.require_root("try a file, since its checks can run programs as root")?;
    }
    let mut preview = answer_of(rollout.plan(file, &text, try_checks).await)?;
    preview.differences = visible(preview.differences, caller);
    Ok(Json(preview.into()))
}

async fn reload(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(ReloadQuery { now }): Query<ReloadQuery>,
    headers: HeaderMap,
) -> Result<Json<Reloaded>, Failure> {
    let removal = if now { Removal::Cut } else { Removal::Drain };
    let Applied { differences, message } = answer_of(rollout.reload(removal, user(&headers)).await)?;
    Ok(Json(Reloaded { done: true, message, differences: visible(differences, caller) }))
}

async fn reload_checks(State(rollout): State<Rollout>) -> Result<Json<ReloadChecks>, Failure> {
    answer_of(rollout.reload_checks().await.map(Ok)).map(Json)
}

/// A user with access to the socket may have no right to read the active file, which a comparison with another file would disclose.
fn visible(differences: Vec<Difference>, caller: Caller) -> Vec<Difference> {
    if caller == Caller::Root {
        differences
    } else {
        Difference::conceal(&differences, "settings that only root can see")
    }
}
