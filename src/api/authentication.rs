//! HTTP basic authentication for the TCP server.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use base64::prelude::{BASE64_STANDARD, Engine};
use healthcheck::Credentials;
use sha2::{Digest, Sha256};

use super::actions;
use super::caller::authorization;
use super::server::StreamFlag;
use super::status::{ALIVE, READY};
use super::tokens::Tokens;
use crate::config::TokenDigest;

/// Requires basic authentication (RFC 7617) or any token. Health probes are exempt, and so are actions, which verify tokens themselves.
pub(super) fn require(
    router: Router,
    Credentials { user, password }: &Credentials,
    tokens: Option<Arc<Tokens>>,
) -> Router {
    let expected = digest(&BASE64_STANDARD.encode(format!("{user}:{}", password.expose())));
    router.layer(middleware::from_fn(
        move |Extension(connection): Extension<StreamFlag>, request: Request, next: Next| {
            let tokens = tokens.clone();
            let path = request.uri().path();
            let headers = request.headers();
            let is_probe = [ALIVE, READY].contains(&path);
            let is_action = tokens.is_some() && actions::PATHS.contains(&path);
            let is_exempt = is_probe || is_action;
            let has_password = authorization(headers, "basic").is_some_and(|given| digest(given) == expected);
            let token = authorization(headers, "bearer").map(TokenDigest::of);

            async move {
                if !is_exempt && !has_password {
                    let Some((tokens, token)) = tokens.zip(token) else { return unauthorized() };
                    if let Err(failure) = tokens.verify(token, &connection).await {
                        return failure.into_response();
                    }
                }
                next.run(request).await
            }
        },
    ))
}

/// Hashes credentials before they are compared, so that timing does not reveal how much of a password is correct.
fn digest(credentials: &str) -> [u8; 32] {
    Sha256::digest(credentials).into()
}

fn unauthorized() -> Response {
    let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"lvsd\", charset=\"UTF-8\"")];
    (StatusCode::UNAUTHORIZED, challenge, "a user and a password are required\n").into_response()
}
