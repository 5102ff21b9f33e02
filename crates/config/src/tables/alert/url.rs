//! Tells local from remote server URLs, for the warnings about credentials sent without TLS.

use std::net::IpAddr;

use reqwest::Url;

/// Whether a connection to the server leaves this machine, as far as the URL tells.
pub(super) fn is_remote(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    !host.eq_ignore_ascii_case("localhost")
        && !host.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}
