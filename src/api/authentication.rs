//! HTTP basic authentication for the TCP server.

use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use healthcheck::Credentials;
use sha2::{Digest, Sha256};

use super::status::{ALIVE, READY};

/// Requires basic authentication (RFC 7617) for everything except health probes.
pub(super) fn require(router: Router, Credentials { user, password }: &Credentials) -> Router {
    let expected = digest(&BASE64_STANDARD.encode(format!("{user}:{}", password.expose())));
    router.layer(middleware::from_fn(move |request: Request, next: Next| async move {
        let is_probe = [ALIVE, READY].contains(&request.uri().path());
        if is_probe || credentials(&request).is_some_and(|given| digest(given) == expected) {
            next.run(request).await
        } else {
            unauthorized()
        }
    }))
}

/// Hashes credentials before they are compared, so that timing does not reveal how much of a password is correct.
fn digest(credentials: &str) -> [u8; 32] {
    Sha256::digest(credentials).into()
}

fn credentials(request: &Request) -> Option<&str> {
    let value = request.headers().get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credentials) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("basic").then(|| credentials.trim())
}

fn unauthorized() -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"lvsd\", charset=\"UTF-8\"")];
    (StatusCode::UNAUTHORIZED, challenge, "a user and a password are required\n").into_response()
}
