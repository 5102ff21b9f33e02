//! Describes the request of a check in one line, for operators who look for the cause of a failure.

use std::net::SocketAddr;

use crate::{Check, Monitor, REDACTED, passwords, redact};

/// Who can read the summary of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Visitors of a status page, who learn only the type, the HTTP method and the address. Paths and names can be confidential.
    Public,
    /// Operators with access to the director.
    Operator,
}

impl Monitor {
    /// What the check asks, and where. Leaves out all that often has secrets: the query of a URL, headers, logins, payloads and arguments.
    #[must_use]
    pub fn request_summary(&self, realserver: SocketAddr, audience: Audience) -> String {
        let address = self.origin.through().map_or_else(|| self.address_for(realserver), |(vip, _)| vip);
        let kind = self.check.name();
        let is_public = audience == Audience::Public;
        match &self.check {
            Check::Ping => format!("{kind} {}", address.ip()),
            Check::Http(http) if is_public => format!("{} {kind}://{address}/\u{2026}", http.method),
            _ if is_public => format!("{kind} {address}"),
            Check::Http(http) => {
                let (path, query) = match http.path.split_once('?') {
                    Some((path, _)) => (path, format!("?{REDACTED}")),
                    None => (&*http.path, String::new()),
                };
                let host = http.host.as_ref().map_or_default(|host| format!(", Host: {host}"));
                format!(
                    "{} {kind}://{address}{}{query}{host}",
                    http.method,
                    redact(path, passwords::in_check(&self.check))
                )
            }
            Check::Dns(dns) => {
                let (_, type_name) = dns.record;
                format!("{kind} {address}: {type_name} {}", dns.name)
            }
            Check::Grpc(grpc) => format!("{kind} {address}: service {:?}", grpc.service),
            Check::Exec(exec) => format!("{kind} {}", exec.program.display()),
            Check::Process(name) | Check::Systemd(name) | Check::Link(name) => format!("{kind} {name}"),
            _ => format!("{kind} {address}"),
        }
    }
}
