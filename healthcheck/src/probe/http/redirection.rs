//! The request that follows a redirection. It goes to the same realserver, so a server cannot direct a check to another machine.

use std::net::SocketAddr;

use url::{Host, Position, Url};

use super::request::push_authority;
use crate::{Http, Tls, Trust, passwords};

/// Returns the request that follows a redirect and its port, or why the redirect cannot be followed.
pub(super) fn follow(http: &Http, address: SocketAddr, location: &[u8]) -> Result<(Http, u16), String> {
    let (scheme, default_port) = if http.tls.is_some() { ("https", 443) } else { ("http", 80) };
    let mut host = String::new();
    match &http.host {
        Some(name) => host.push_str(name),
        None => push_authority(&mut host, address, default_port),
    }
    let location = String::from_utf8_lossy(location);
    let invalid = || format!("cannot follow the redirection to {location:?}");
    let current = Url::parse(&format!("{scheme}://{host}{}", http.path)).map_err(|_| invalid())?;
    let next = current.join(&location).map_err(|_| invalid())?;

    let is_same_host = next.host() == current.host();
    let name = match next.host() {
        Some(Host::Domain(name)) => Some(name.to_owned()),
        _ => None,
    };
    let tls = match (next.scheme(), &http.tls) {
        ("http", _) => None,
        ("https", Some(tls)) if is_same_host => Some(tls.clone()),
        ("https", Some(tls)) => Some(Tls { server_name: name, ..tls.clone() }),
        // Accept any certificate after a redirect from plain HTTP, which did not authenticate the server either.
        ("https", None) => Some(Tls { server_name: name, trust: Trust::Anybody }),
        _ => return Err(invalid()),
    };

    // A server behind NAT names the port of the service, not its own.
    let is_same_port = next.scheme() == scheme && (next.port().is_none() || next.port() == current.port());
    let port =
        if is_same_port { address.port() } else { next.port_or_known_default().ok_or_else(invalid)? };

    let is_downgrade = http.tls.is_some() && tls.is_none();
    let mut headers = http.headers.clone();
    if is_downgrade {
        headers.retain(|header| !passwords::is_in_entry(header));
    }
    let http = Http {
        tls,
        headers,
        host: Some(next[Position::BeforeHost..Position::AfterPort].to_owned()),
        path: next[Position::BeforePath..Position::AfterQuery].to_owned(),
        credentials: if is_downgrade { None } else { http.credentials.clone() },
        ..http.clone()
    };
    Ok((http, port))
}

#[cfg(test)]
mod tests {
    mod properties;

    use super::*;
    use crate::{HttpVersion, Statuses};

    fn http() -> Http {
        Http {
            tls: None,
            version: HttpVersion::Http11,
            method: "GET".to_owned(),
            path: "/".to_owned(),
            host: None,
            headers: Vec::new(),
            credentials: None,
            statuses: Statuses::default(),
            body: None,
            max_body: 1,
            redirects: 1,
        }
    }

    #[test]
    fn a_redirection_to_http_leaves_out_secret_headers() {
        let headers = ["Accept", "X-Api-Key"].map(|name| (name.to_owned(), "x".to_owned().into())).to_vec();
        let https = Http { tls: Some(Tls { server_name: None, trust: Trust::Anybody }), headers, ..http() };
        for (location, kept) in [("/next", 2), ("http://www.example/", 1)] {
            let (next, _) = follow(&https, ([192, 0, 2, 1], 443).into(), location.as_bytes()).unwrap();
            assert_eq!(next.headers, https.headers[..kept]);
        }
    }

    #[test]
    fn a_redirection_to_https_selects_its_port_and_server_name() {
        let (next, port) =
            follow(&http(), ([192, 0, 2, 1], 8080).into(), b"https://www.example/a b").unwrap();
        let tls = Tls { server_name: Some("www.example".to_owned()), trust: Trust::Anybody };
        assert_eq!((next.tls, next.path.as_str(), port), (Some(tls), "/a%20b", 443));
    }
}
