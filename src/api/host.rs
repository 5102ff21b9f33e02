//! Refuses requests of browsers for unknown host names. Otherwise a web site could let its name resolve to a director, and read the status
//! through the browser of an operator (DNS rebinding).

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::IntoResponse;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use tokio::sync::watch;

use super::status::{ALIVE, READY, StatusApi};
use crate::alert::host_name;

/// Paths exempt from the `Host` check, because monitoring systems and load balancers request them under any name.
const FOR_ALL_NAMES: [&str; 4] = ["/metrics", ALIVE, READY, "/v1/alerts"];

/// The accepted host names, in addition to IP addresses, `localhost` and this machine's FQDN.
pub(super) struct KnownNames {
    /// Host name patterns. A leading `*` matches any prefix.
    pub(super) patterns: Vec<String>,
    pub(super) certificate: Option<watch::Receiver<Option<CertificateDer<'static>>>>,
    /// The source of the names of the cluster's nodes, which can change while the daemon runs.
    pub(super) status: Option<StatusApi>,
}

impl KnownNames {
    async fn contains(&self, host: &str) -> bool {
        let matches = |pattern: &str| {
            let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
            match pattern.strip_prefix('*') {
                Some(suffix) => host.ends_with(suffix),
                None => pattern == host,
            }
        };
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || self.patterns.iter().map(String::as_str).chain(["localhost"]).any(matches)
            || self.status.as_ref().is_some_and(|status| status.has_node(host))
            || self.is_certified(host)
            || host_name::qualified().await.is_some_and(|name| matches(&name))
    }

    /// Whether the server's certificate is valid for this host name.
    fn is_certified(&self, host: &str) -> bool {
        let Some(receiver) = &self.certificate else { return false };
        let current = receiver.borrow();
        let Some(der) = current.as_ref() else { return false };
        let Ok(certificate) = ParsedCertificate::try_from(der) else { return false };
        ServerName::try_from(host).is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
    }
}

pub(super) fn require(router: Router, names: KnownNames) -> Router {
    require_unless(router, names, is_for_all_names)
}

/// Checks only actions. This suffices if reading needs a password, since a browser does not send the password to another host name.
pub(super) fn require_for_actions(router: Router, names: KnownNames) -> Router {
    require_unless(router, names, |request| request.method().is_safe())
}

fn require_unless(router: Router, names: KnownNames, is_exempt: fn(&Request) -> bool) -> Router {
    let names = Arc::new(names);
    router.layer(middleware::from_fn(move |request: Request, next: Next| {
        let names = Arc::clone(&names);
        async move {
            // Browsers always send `Host`, so a request without the header can pass.
            if let Some(host) = host(&request)
                && !is_exempt(&request)
                && !names.contains(&host).await
            {
                let text = format!(
                    "lvsd does not know the host name {host:?}. Use an address, or add names = [{host:?}] to [status] in \
                     lvsd.toml and reload lvsd.\n"
                );
                return (StatusCode::MISDIRECTED_REQUEST, text).into_response();
            }
            next.run(request).await
        }
    }))
}

/// Whether a request is exempt from the `Host` check: a GET or HEAD that is for an exempt path or does not come from a browser.
///
/// Browsers are recognised by `Accept-Language`, which a script can empty but not remove. `Sec-Fetch-*` would not work, because browsers
/// omit those headers over plain HTTP.
fn is_for_all_names(request: &Request) -> bool {
    let is_program = !request.headers().contains_key(header::ACCEPT_LANGUAGE);
    matches!(*request.method(), Method::GET | Method::HEAD)
        && (is_program || FOR_ALL_NAMES.contains(&request.uri().path()))
}

/// Returns the `Host` header in lower case, without the port or a trailing dot.
fn host(request: &Request) -> Option<String> {
    let value = String::from_utf8_lossy(request.headers().get(header::HOST)?.as_bytes());
    let authority = value.parse::<Authority>().ok();
    let host = authority.as_ref().map_or(&*value, Authority::host);
    Some(host.trim_end_matches('.').to_ascii_lowercase())
}
