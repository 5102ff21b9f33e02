//! The route of `lvsd doctor`.

use axum::Json;
use axum::extract::{Query, State};
use axum::routing::get;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::openapi::ApiRouter;
use super::{Control, Failure};
use crate::director::Request;
use crate::status::Diagnosis;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DoctorQuery {
    /// The service to examine. Defaults to all services.
    pub service: Option<String>,
}

pub(super) fn router() -> ApiRouter<Control> {
    let summary =
        "Examines this director, its peers and the paths to its realservers. This takes some seconds";
    ApiRouter::new().get::<DoctorQuery, Diagnosis>("/v1/doctor", summary, get(examine))
}

async fn examine(
    State(control): State<Control>,
    Query(DoctorQuery { service }): Query<DoctorQuery>,
) -> Result<Json<Diagnosis>, Failure> {
    control.request(|reply| Request::Examine { service, reply }).await.map(Json)
}
