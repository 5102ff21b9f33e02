//! Requests about the log of the daemon.

use axum::Json;
use axum::extract::Query;
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::openapi::ApiRouter;
use super::{Control, Failure, Reply, refused};
use crate::support::log::{self, FilterError};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogLevelQuery {
    pub level: String,
}

pub(super) fn router() -> ApiRouter<Control> {
    let show = async || answer(log::filter());
    let change = async |Query(LogLevelQuery { level }): Query<LogLevelQuery>| answer(set(&level));
    ApiRouter::new()
        .get::<(), Reply>("/v1/log-level", "Returns the log level", get(show))
        .post::<LogLevelQuery, Reply>(
            "/v1/log-level",
            "Changes the log level until the daemon ends",
            post(change),
        )
}

fn answer(result: Result<String, FilterError>) -> Result<Json<Reply>, Failure> {
    result.map(|message| Json(Reply { done: true, message })).map_err(|error| refused(error.to_string()))
}

fn set(level: &str) -> Result<String, FilterError> {
    let before = log::filter()?;
    log::set_filter(level)?;
    Ok(format!("the log level is {} until the daemon ends; it was {before}", log::filter()?))
}
