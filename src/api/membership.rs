//! The route of `lvsd cluster token`. It is only for root.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::routing::post;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::openapi::ApiRouter;
use super::{Failure, refused};
use crate::config::text::shell_word;
use crate::config::{DEFAULT_PORT, Role};
use crate::membership::admission::Admission;
use crate::membership::token::LIFETIME_MINUTES;
use crate::rollout::Rollout;

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TokenQuery {
    /// Make the token for a witness instead of a director.
    pub witness: bool,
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
        .with_state(Admission::new(rollout))
}

async fn token(
    State(admission): State<Arc<Admission>>,
    Extension(caller): Extension<Caller>,
    Query(TokenQuery { witness }): Query<TokenQuery>,
) -> Result<Json<TokenReply>, Failure> {
    caller.require_root("make a token")?;
    let (role, option, power) = if witness {
        (Role::Witness, " --witness", "gives the keys of the heartbeats, and a vote")
    } else {
        (Role::Director, "", "amounts to root on all directors")
    };
    let (token, at) = admission.issue(role).await.map_err(|error| refused(format!("{error:#}")))?;
    let address = if at.port() == DEFAULT_PORT { at.ip().to_string() } else { at.to_string() };

    let token = token.expose();
    let command = format!("lvsd cluster join {} {token}{option}", shell_word(&address));
    let message = format!(
        "On the new {}, run:\n\n  {command}\n\nThe token works once, for {LIFETIME_MINUTES} minutes. Keep it secret: it {power}.",
        role.name()
    );
    Ok(Json(TokenReply {
        done: true,
        message,
        token: Some(token),
        address: Some(address),
        command: Some(command),
    }))
}
