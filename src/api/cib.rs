//! Requests about the cluster document.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use failover::cib::{MAX_FILE_BYTES, Version};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, serde_as};

use super::openapi::ApiRouter;
use super::{Control, Failure, refused};
use crate::cluster::cib::explanation::Explanation;
use crate::cluster::cib::{ReplaceError, Replacement, Source};
use crate::director::{CibSession, Request};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    #[default]
    Toml,
    /// XML for Heartbeat 2.
    Heartbeat,
    /// XML for Pacemaker.
    Pacemaker,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct FormQuery {
    pub form: Form,
}

/// The active document, as this node knows it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Committed {
    /// Whether this node has quorum. Without quorum, other nodes may have a newer document.
    pub quorate: bool,
    /// The number of ping hosts.
    pub ping_hosts: u32,
    /// Warnings about inconsistent cluster timers in the director's configuration file.
    #[serde(default)]
    pub timing: Vec<String>,
    pub text: String,
}

#[serde_as]
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ReplaceQuery {
    /// The format of the new document.
    pub source: Source,
    pub dry_run: bool,
    /// Replace the document even if that leaves a VIP without an owner.
    pub force: bool,
    /// Replace the document only if this is its current version.
    #[serde_as(as = "Option<DisplayFromStr>")]
    #[schemars(with = "Option<String>")]
    pub if_version: Option<Version>,
}

/// The result of replacing the cluster document.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Replaced {
    pub done: bool,
    /// What the request did, or why it failed.
    pub message: String,
    /// Warnings, and what the import ignored.
    #[serde(default, rename = "told")]
    pub notes: Vec<String>,
    /// The changes to the document, and the VIPs that move as a result.
    #[serde(default)]
    pub preview: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ExplainQuery {
    /// The VIP to explain. Defaults to all VIPs.
    pub vip: Option<String>,
    /// Predict the placement as if the named node had failed.
    pub without: Option<String>,
}

pub(super) fn router() -> ApiRouter<Control> {
    let limit = DefaultBodyLimit::max(MAX_FILE_BYTES + 1);
    ApiRouter::new()
        .get::<FormQuery, Committed>("/v1/cib", "Returns the active cluster document", get(query))
        .post_text::<ReplaceQuery, Replaced>(
            "/v1/cib",
            "Replaces the cluster document",
            "The new document, as TOML or XML.",
            post(replace).layer(limit),
        )
        .get::<ExplainQuery, Vec<Explanation>>(
            "/v1/vip/explain",
            "Explains the placement of VIPs",
            get(explain),
        )
}

async fn query(
    State(control): State<Control>,
    Query(FormQuery { form }): Query<FormQuery>,
) -> Result<Json<Committed>, Failure> {
    let CibSession { state, timing, .. } = control.request(|reply| Request::OpenCib { reply }).await?;
    let text = match form {
        Form::Toml => state.view().document.text().to_owned(),
        Form::Heartbeat => (control.xml.write_heartbeat)(state.committed()),
        Form::Pacemaker => (control.xml.write_pacemaker)(state.committed()),
    };
    let timing = timing.iter().map(ToString::to_string).collect();
    Ok(Json(Committed { quorate: state.view().quorate, ping_hosts: state.checks.count(), timing, text }))
}

async fn explain(
    State(control): State<Control>,
    Query(ExplainQuery { vip, without }): Query<ExplainQuery>,
) -> Result<Json<Vec<Explanation>>, Failure> {
    let CibSession { mut state, names, .. } = control.request(|reply| Request::OpenCib { reply }).await?;
    if let Some(name) = &without {
        let node = names.node_named(name).ok_or_else(|| unknown("node", name, names.nodes()))?;
        state = state.without(node);
    }

    let mut explanations = state.explain();
    if let Some(name) = vip {
        if names.routed_vips().any(|routed| routed == name) {
            return Err(refused(format!("vip {name} is routed: /v1/status has its state at each director")));
        }
        if !explanations.iter().any(|explanation| explanation.vip == name) {
            let present = explanations.iter().map(|explanation| explanation.vip.as_str());
            return Err(unknown("vip", &name, present.chain(names.routed_vips())));
        }
        explanations.retain(|explanation| explanation.vip == name);
    }
    Ok(Json(explanations))
}

fn unknown<'a>(kind: &str, name: &str, present: impl Iterator<Item = &'a str>) -> Failure {
    refused(format!(
        "there is no {kind} {name:?}; the {kind}s are {}",
        present.collect::<Vec<_>>().join(", ")
    ))
}

async fn replace(
    State(control): State<Control>,
    Query(query): Query<ReplaceQuery>,
    text: Bytes,
) -> Result<(StatusCode, Json<Replaced>), Failure> {
    let session = control.request(|reply| Request::OpenCib { reply }).await?;
    let state = session.state.clone();
    let source = query.source;
    let expected = query.if_version;
    // Validating a large cluster document (CIB) would block the async runtime.
    let checked =
        tokio::task::spawn_blocking(move || state.check_replacement(&text, source, control.xml, expected))
            .await;
    let failed = |message| {
        let replaced = Replaced { done: false, message, notes: Vec::new(), preview: Vec::new() };
        Ok((StatusCode::CONFLICT, Json(replaced)))
    };
    let replacement = match checked {
        Ok(Ok(replacement)) => replacement,
        Ok(Err(error)) => return failed(error.to_string()),
        Err(error) => return failed(format!("the document could not be checked: {error}")),
    };

    let result = apply(session, &replacement, &query).await;
    let status = if result.is_ok() { StatusCode::OK } else { StatusCode::CONFLICT };
    let replaced = Replaced {
        done: result.is_ok(),
        message: result.unwrap_or_else(|error| error.to_string()),
        notes: replacement.notes,
        preview: [replacement.changes, replacement.moves, replacement.outage].concat(),
    };
    Ok((status, Json(replaced)))
}

async fn apply(
    session: CibSession,
    replacement: &Replacement,
    query: &ReplaceQuery,
) -> Result<String, ReplaceError> {
    if !replacement.outage.is_empty() && !query.force {
        return Err(ReplaceError::Outage(replacement.outage.clone()));
    }
    if replacement.is_idle() {
        return Ok(format!("no changes: the document stays {}", replacement.base));
    }
    if query.dry_run {
        return Ok(format!(
            "dry run: the document would change from {} to {}",
            replacement.base, replacement.cib.version
        ));
    }
    let version = session.replace(replacement).await?;
    Ok(format!("the document is now {version}"))
}
