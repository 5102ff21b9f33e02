//! The routes of `lvsd cluster add-link`, `remove-link` and `change-address`. They are only for root.

use axum::extract::{Query, State};
use axum::http::HeaderMap;
use axum::routing::post;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, user};
use super::membership::detached;
use super::openapi::ApiRouter;
use super::{Failure, Reply};
use crate::membership::members::{LinkChange, change_links};
use crate::rollout::Rollout;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddressesQuery {
    /// Pairs that are separated by commas: `NODE=ADDRESS` for a new link, and `OLD=NEW` for a change.
    pub addresses: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveLinkQuery {
    /// The number of the last link. The first link has the number 1.
    pub link: usize,
}

pub(super) fn router(rollout: Rollout) -> ApiRouter {
    ApiRouter::new()
        .post::<AddressesQuery, Reply>(
            "/v1/cluster/add-link",
            "Gives all nodes a further link for heartbeats",
            post(add),
        )
        .post::<RemoveLinkQuery, Reply>(
            "/v1/cluster/remove-link",
            "Removes the last link of all nodes",
            post(remove),
        )
        .post::<AddressesQuery, Reply>(
            "/v1/cluster/change-address",
            "Replaces addresses in the links of running nodes",
            post(readdress),
        )
        .with_state(rollout)
}

async fn add(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<AddressesQuery>,
    headers: HeaderMap,
) -> Result<Json<Reply>, Failure> {
    caller.require_root("add a link")?;
    run(rollout, LinkChange::addition(&query.addresses), user(&headers)).await
}

async fn remove(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<RemoveLinkQuery>,
    headers: HeaderMap,
) -> Result<Json<Reply>, Failure> {
    caller.require_root("remove a link")?;
    run(rollout, Ok(LinkChange::Remove(query.link)), user(&headers)).await
}

async fn readdress(
    State(rollout): State<Rollout>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<AddressesQuery>,
    headers: HeaderMap,
) -> Result<Json<Reply>, Failure> {
    caller.require_root("change an address")?;
    run(rollout, LinkChange::readdressing(&query.addresses), user(&headers)).await
}

async fn run(
    rollout: Rollout,
    change: anyhow::Result<LinkChange>,
    user: Option<String>,
) -> Result<Json<Reply>, Failure> {
    let message = detached(async move { change_links(&rollout, &change?, user).await }).await?;
    Ok(Json(Reply { done: true, message }))
}
