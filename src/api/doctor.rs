//! The route of `lvsd doctor`.

use axum::Json;
use axum::extract::{Query, State};
use axum::routing::get;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::openapi::ApiRouter;
use super::{Control, Failure, answer_of};
use crate::director::{Request, RequestError};
use crate::reconcile::ApplyError;
use crate::rollout::ShuttingDown;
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
    loop {
        let (reply, result) = oneshot::channel();
        // If the director has stopped, `reply` is dropped.
        let _ = control.director.send(Request::Examine { service: service.clone(), reply }).await;
        let request = match result.await {
            Ok(Err(RequestError::Apply(ApplyError::SlowRules(request)))) => request,
            answer => return answer_of(answer.map_err(|_| ShuttingDown)).map(Json),
        };
        // The probes need a rule, for which the director must not wait.
        let installed = request.installed().await;
        answer_of(Ok(installed.map_err(RequestError::Kernel)))?;
    }
}
