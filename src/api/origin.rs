//! Refuses actions that a page of another origin makes a browser send (cross-site request forgery).

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::failure;

pub(super) async fn require_same(request: Request, next: Next) -> Response {
    if request.method().is_safe() || is_same(request.headers()) {
        return next.run(request).await;
    }
    failure(
        StatusCode::FORBIDDEN,
        "a page of another origin sent this request; use the forms of the status page",
    )
    .into_response()
}

/// `Sec-Fetch-Site` is right even behind a proxy that changes `Host`. Older browsers send only `Origin`, and programs send neither.
fn is_same(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return true };
    let Ok(origin) = origin.to_str() else { return false };
    let Some((_scheme, authority)) = origin.split_once("://") else { return false };
    headers.get(header::HOST).is_some_and(|host| host == authority)
}
