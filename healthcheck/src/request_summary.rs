//! Describes the request of a check in one line, for operators who look for the cause of a failure.

use std::net::SocketAddr;

use crate::{Check, Monitor, REDACTED, passwords, redact};

impl Monitor {
    /// What the check asks, and where. Leaves out all that often has secrets: the query of a URL, headers, logins, payloads and arguments.
    #[must_use]
    pub fn request_summary(&self, realserver: SocketAddr) -> String {
        let address = self.origin.through().map_or_else(|| self.address_for(realserver), |(vip, _)| vip);
        let kind = self.check.name();
        match &self.check {
            Check::Http(http) => {
                let (path, query) = http
                    .path
                    .split_once('?')
                    .map_or((&*http.path, String::new()), |it| (it.0, format!("?{REDACTED}")));
                let host = http.host.as_ref().map(|host| format!(", Host: {host}")).unwrap_or_default();
                format!(
                    "{} {kind}://{address}{}{query}{host}",
                    http.method,
                    redact(path, passwords::in_check(&self.check))
                )
            }
            Check::Dns(dns) => format!("{kind} {address}: {} {}", dns.record.1, dns.name),
            Check::Grpc(grpc) => format!("{kind} {address}: service {:?}", grpc.service),
            Check::Exec(exec) => format!("{kind} {}", exec.program.display()),
            Check::Process(name) | Check::Systemd(name) => format!("{kind} {name}"),
            Check::Ping => format!("{kind} {}", address.ip()),
            _ => format!("{kind} {address}"),
        }
    }
}
