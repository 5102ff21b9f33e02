//! The routes of `lvsd cluster token`, `replace` and `convert`. They are only for root.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::routing::post;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, user};
use super::openapi::ApiRouter;
use super::{Empty, Failure, Reply, refused};
use crate::config::text::shell_word;
use crate::config::{DEFAULT_PORT, Role};
use crate::membership::admission::Admission;
use crate::membership::members;
use crate::membership::token::LIFETIME_MINUTES;
use crate::rollout::Rollout;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TokenQuery {
    /// Make the token for a witness instead of a director.
    pub witness: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceNodeQuery {
    pub node: String,
    /// Also replace a working node if only two voters remain until its successor joins.
    #[serde(default)]
    pub force: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TokenReply {
    pub done: bool,
    pub message: String,
    pub token: Option<String>,
    /// The address of this director, with the port unless that is 694.
    pub address: Option<String>,
    /// The command for the new machine.
    pub command: Option<String>,
}

pub(super) fn router(rollout: Rollout) -> ApiRouter {
    ApiRouter::new()
        .post::<TokenQuery, TokenReply>(
            "/v1/cluster/token",
            "Makes a token with which one machine can join",
            post(token),
        )
        .post::<ReplaceNodeQuery, TokenReply>(
            "/v1/cluster/replace",
            "Retires a node, and makes a token for a successor with its name",
            post(replace),
        )
        .post::<Empty, Reply>(
            "/v1/cluster/convert",
            "Gives the nodes of a cluster from copied files their ids and keys",
            post(convert),
        )
        .with_state(Admission::new(rollout))
}

async fn token(
    State(admission): State<Arc<Admission>>,
    Extension(caller): Extension<Caller>,
    Query(TokenQuery { witness }): Query<TokenQuery>,
) -> Result<Json<TokenReply>, Failure> {
    caller.require_root("make a token")?;
    let role = if witness { Role::Witness } else { Role::Director };
    let mut reply = invite(&admission, role, None).await.map_err(|error| refused(format!("{error:#}")))?;
    reply.message.push_str(members::conversion_notice(admission.rollout()));
    Ok(Json(reply))
}

async fn replace(
    State(admission): State<Arc<Admission>>,
    Extension(caller): Extension<Caller>,
    Query(ReplaceNodeQuery { node, force }): Query<ReplaceNodeQuery>,
) -> Result<Json<TokenReply>, Failure> {
    caller.require_root("replace a node")?;
    let command = async move {
        let notice = members::conversion_notice(admission.rollout());
        let (role, retired) = members::retire_for_successor(admission.rollout(), &node, force).await?;
        let reply = invite(&admission, role, Some(&node)).await?;
        Ok(TokenReply { message: format!("{retired}\n{}{notice}", reply.message), ..reply })
    };
    detached(command).await.map(Json)
}

async fn convert(
    State(admission): State<Arc<Admission>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Json<Reply>, Failure> {
    caller.require_root("convert the cluster")?;
    let message =
        detached(async move { members::convert(admission.rollout(), user(&headers)).await }).await?;
    Ok(Json(Reply { done: true, message }))
}

/// Runs a command with several steps, which continues if the operator's connection ends.
pub(super) async fn detached<T: Send + 'static>(
    command: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> Result<T, Failure> {
    let result = tokio::spawn(command).await.unwrap_or_else(|error| Err(error.into()));
    result.map_err(|error| refused(format!("{error:#}")))
}

/// Makes a token, and the command for a machine that joins under `name`, or else under its host name.
async fn invite(admission: &Arc<Admission>, role: Role, name: Option<&str>) -> anyhow::Result<TokenReply> {
    let (option, power) = match role {
        Role::Witness => (" --witness", "gives the keys of the heartbeats, and a vote"),
        Role::Director => ("", "amounts to root on all directors"),
    };
    let node = name.map_or_default(|name| format!(" --node={}", shell_word(name)));
    let (token, at) = admission.issue(role).await?;
    let address = if at.port() == DEFAULT_PORT { at.ip().to_string() } else { at.to_string() };

    let token = token.expose();
    let command = format!("lvsd cluster join {} {token}{option}{node}", shell_word(&address));
    let message = format!(
        "On the new {}, run:\n\n  {command}\n\nThe token works once, for {LIFETIME_MINUTES} minutes. Keep it secret: it {power}.",
        name.unwrap_or_else(|| role.name())
    );
    Ok(TokenReply { done: true, message, token: Some(token), address: Some(address), command: Some(command) })
}
