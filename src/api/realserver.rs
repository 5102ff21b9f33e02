//! The queries of `lvsd realserver`, and the route that reads the usage of a realserver.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use ipvs::Weight;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::openapi::ApiRouter;
use super::{Control, Failure};
use crate::config;
use crate::director::{OverrideCommand, RealserverQuery, Request};
use crate::model::Action;
use crate::status::usage::Usage;

const MAX_DURATION: Duration = Duration::from_hours(366 * 24);

/// The parameters of a realserver override. Unused parameters are omitted, since an older daemon rejects parameters that it does not know.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OverrideQuery {
    /// The service of the realserver. Defaults to all services.
    pub service: Option<String>,
    /// The name of the realserver, or its address with or without the port.
    pub realserver: String,
    /// The state to put the realserver in. If both `override` and `weight` are omitted, all overrides of the realserver end.
    #[serde(rename = "override", alias = "said")]
    #[schemars(with = "Option<String>", extend("enum" = ["drain", "disable"]))]
    pub state: Option<RealserverState>,
    /// A weight that overrides the configured weight.
    pub weight: Option<u32>,
    /// After this time, such as `2h`, the override ends.
    #[serde(rename = "for")]
    pub duration: Option<String>,
    /// Apply the override only on this director, not in the whole cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
    /// Refuse the `override` unless this many other realservers serve in each service of the realserver.
    pub keep: Option<usize>,
    /// Only predict the effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OverrideReply {
    pub done: bool,
    /// What the command did, or why it failed.
    pub message: String,
    /// A sentence for each service that the command has left without a realserver. In a dry run, the predicted risks.
    #[serde(default)]
    pub warnings: Vec<String>,
}

impl OverrideReply {
    pub(super) fn status(&self) -> StatusCode {
        if self.done { StatusCode::OK } else { StatusCode::CONFLICT }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RealserverState {
    Drain,
    Disable,
}

pub(super) fn router() -> ApiRouter<Control> {
    ApiRouter::new().get::<RealserverQuery, Usage>(
        "/v1/realserver/usage",
        "Reads the open connections and the state of a realserver on the directors that forward",
        get(usage),
    )
}

async fn usage(
    State(control): State<Control>,
    Query(query): Query<RealserverQuery>,
) -> Result<Json<Usage>, Failure> {
    control.request(|reply| Request::ReadUsage { query, reply }).await.map(Json)
}

/// Parses the duration of an operator's override of a realserver.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = config::parse_duration(text)
        .filter(|duration| (Duration::from_secs(1)..=MAX_DURATION).contains(duration));
    duration.ok_or_else(|| {
        format!("{text:?} is not a time from 1s to 366d; write a whole number and a unit, such as 90m or 2h")
    })
}

pub(super) fn command(query: OverrideQuery, user: Option<String>) -> Result<OverrideCommand, String> {
    let OverrideQuery { service, realserver, state, weight, duration, local, keep, dry_run: _ } = query;
    if keep.is_some() && state.is_none() {
        return Err("`keep` needs `override`".to_owned());
    }
    let action = match (state, weight) {
        (Some(_), Some(_)) => {
            return Err("`override` and `weight` exclude each other; send two requests".to_owned());
        }
        (Some(RealserverState::Drain), None) => Action::Drain,
        (Some(RealserverState::Disable), None) => Action::Disable,
        (None, Some(weight)) => Action::Weight(Weight::new(weight).map_err(|error| error.to_string())?.get()),
        (None, None) if duration.is_some() => return Err("`for` needs `override` or `weight`".to_owned()),
        (None, None) => Action::Enable,
    };
    let duration = duration.as_deref().map(parse_duration).transpose()?;
    Ok(OverrideCommand { service, realserver, action, duration, user, is_local: local, keep })
}
