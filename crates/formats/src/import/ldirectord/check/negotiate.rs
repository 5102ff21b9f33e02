//! The checks of `checktype=negotiate`.

use std::net::IpAddr;

use config::text::to_bytes;
use ipvs::Protocol;

use super::Target;
use crate::import::directive::Directive;
use crate::import::ldirectord::Reader;
use crate::import::ldirectord::real::{address, split_port};
use crate::import::ldirectord::syntax::{text, word};
use crate::import::machine::is_host_name;
use crate::import::monitor::{Monitor, expecting, greeting, monitor, request};

/// How many redirections ldirectord's client follows (`max_redirect` of `LWP::UserAgent`).
const REDIRECTS: u32 = 7;

/// The value of an ldirectord setting, with the directive that sets it.
type Setting<'a> = (&'a Directive, &'a str);

impl<'a> Reader<'a> {
    pub(super) fn negotiate(&self, service: &str, target: &Target<'a>) -> Monitor {
        let kind = if service.ends_with('s') { "tls" } else { "tcp" };
        match service {
            "http" | "https" => self.http(service, target),
            "smtp" | "submission" => monitor("smtp"),
            "dns" => self.dns(target),
            "nntp" => greeting("tcp", "^2"),
            "ftp" => self.ftp(target),
            "pop" | "pops" => match self.login() {
                Some((user, password)) => greeting(kind, r"^(\+OK.*\n){3}")
                    .with_payload(&to_bytes(&format!("USER {user}\r\nPASS {password}\r\nQUIT\r\n"))),
                None => greeting(kind, r"^\+OK"),
            },
            "imap" | "imaps" => match self.login() {
                Some((user, password)) => {
                    let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"");
                    let user = escape(user);
                    let password = escape(password);
                    greeting(kind, "(?m)^a OK").with_payload(&to_bytes(&format!(
                        "a LOGIN \"{user}\" \"{password}\"\r\nb LOGOUT\r\n"
                    )))
                }
                None => greeting(kind, r"^\* OK"),
            },
            "mysql" => self.database("mysql", target),
            "pgsql" => self.database("postgresql", target),
            "simpletcp" => self.simple(target),
            _ => self.unsupported(service, target),
        }
    }

    fn unsupported(&self, service: &str, target: &Target<'_>) -> Monitor {
        let used: &[&str] = match service {
            "http_proxy" => &["request", "receive", "httpmethod", "virtualhost"],
            "ldap" | "oracle" => &["request", "receive"],
            _ => &[],
        };
        for line in used.iter().filter_map(|name| self.directive(name)) {
            line.leave_out("the monitor sends no such request; one with type = \"exec\" can");
        }
        self.substitute(target, &format!("lvsd has no check for {service}"))
    }

    fn substitute(&self, target: &Target<'_>, reason: &str) -> Monitor {
        let monitor = target.connect();
        let kind = monitor.get("type").map_or_default(ToString::to_string);
        let advice = format!("{reason}, so the monitor is {kind}: for more, write one with type = \"exec\"");
        self.directive("service").unwrap_or(self.server).note(advice);
        monitor
    }

    /// Returns `request` without its leading slash, and `receive`. A missing setting is empty.
    fn exchange(&self, target: &Target<'a>) -> (&'a str, Setting<'a>) {
        let mut request = self.directive("request").map_or("", text);
        let mut receive = self.directive("receive").map_or((self.server, ""), |line| (line, text(line)));
        if let Some((own_request, own_receive)) = target.own_exchange {
            request = own_request;
            receive = (target.line, own_receive);
        }
        (request.strip_prefix('/').unwrap_or(request), receive)
    }

    fn login(&self) -> Option<(&'a str, &'a str)> {
        Some((text(self.directive("login")?), self.directive("passwd").map_or("", text)))
    }

    fn http(&self, scheme: &str, target: &Target<'a>) -> Monitor {
        let (path, (line, receive)) = self.exchange(target);
        let mut host = self.directive("virtualhost").map(|setting| text(setting).to_owned());
        let after_scheme = path.strip_prefix(scheme).and_then(|rest| rest.strip_prefix("://"));
        let (authority, path) = match after_scheme {
            Some(url) if target.own_exchange.is_some() => {
                let (authority, path) = url.split_once('/').unwrap_or((url, ""));
                (Some(split_port(authority)), path)
            }
            _ => (None, path),
        };

        let mut monitor = request(scheme == "https", path);
        if let Some((name, port)) = authority {
            // With a full URL, the check connects to the URL's host, while the `Host` header still defaults to the realserver.
            let port = port.unwrap_or(if scheme == "https" { "443" } else { "80" });
            match address(name, self.machine).and_then(|address| Ok((address, self.port(Some(port))?))) {
                Ok((address, port)) => {
                    monitor = monitor.with("address", address.to_string()).with("port", port)
                }
                Err(reason) => target.line.note(format!("the check goes to the realserver, since {reason}")),
            }
            if host.is_none() && target.endpoint.address().is_ipv4() {
                host = Some(target.endpoint.address().to_string());
            }
        }

        let parse_method = |setting: &'a Directive| {
            setting.parse("GET or HEAD", |_| {
                ["GET", "HEAD"].into_iter().find(|method| method.eq_ignore_ascii_case(word(setting)))
            })
        };
        let monitor = monitor.with_some("host", host).with("status", "200-299").with("redirects", REDIRECTS);
        if self.directive("httpmethod").and_then(parse_method) != Some("HEAD") {
            return expecting(monitor, line, receive, "");
        }
        if !receive.is_empty() {
            line.note("the text is not searched, since the answer to HEAD has no body: take `method` out, and add `contains`");
        }
        monitor.with("method", "HEAD")
    }

    /// Converts a DNS check. ldirectord searches for `receive` within addresses and PTR names, so a short name may be just a domain suffix.
    fn dns(&self, target: &Target<'a>) -> Monitor {
        let (name, (line, receive)) = self.exchange(target);
        if name.is_empty() {
            return self.substitute(target, "without `request`, there is no name to look up");
        }
        if target.service.is(Protocol::Tcp) {
            self.server.note("lvsd sends the query over UDP; to check TCP as well, write monitor = [{ type = \"dns\", ... }, \"tcp\"]");
        }

        let expected = receive.trim_start_matches('^').trim_end_matches('$').replace(r"\.", ".");
        let mut record = None;
        let mut is_exact = false;
        if name.parse::<IpAddr>().is_ok() {
            record = Some("PTR");
            is_exact =
                is_host_name(&expected) && (receive.starts_with('^') || expected.matches('.').count() > 1);
        } else if let Ok(address) = expected.parse::<IpAddr>() {
            record = address.is_ipv6().then_some("AAAA");
            is_exact = true;
        }
        if !is_exact && !receive.is_empty() {
            line.note("any answer without an error passes, since lvsd compares whole records: write one in `expect`");
        }

        // With its `port`, the monitor causes no second note about UDP.
        let names_port = target.service.is(Protocol::Tcp) && target.endpoint.port() != 0;
        monitor("dns")
            .with_some("port", names_port.then(|| target.endpoint.port()))
            .with("name", name)
            .with_some("record", record)
            .with_some("expect", is_exact.then_some(expected))
    }

    /// Converts a check of MySQL or PostgreSQL. Their monitors take passwords only from files, which the operator has to create.
    fn database(&self, kind: &str, target: &Target<'a>) -> Monitor {
        let Some((user, password)) = self.login() else {
            return self.substitute(target, "without `login`, there is no user to log in");
        };
        if let Some(query) = self
            .directive("request")
            .filter(|line| !text(line).trim_end_matches(';').eq_ignore_ascii_case("select 1"))
        {
            query.leave_out("lvsd logs in, but does not send this query; `role` of the monitor tests for a primary or a replica");
        }
        if let Some(expected) = self.directive("receive") {
            expected.leave_out("lvsd compares no result of a query; a monitor with type = \"exec\" can");
        }

        let needs_password = kind == "mysql" || !password.is_empty();
        let file = needs_password.then(|| {
            let service = word(self.server)
                .replace(|character: char| !character.is_ascii_alphanumeric() && character != '.', "-");
            format!("{kind}-{service}.password")
        });
        if let Some(file) = &file {
            self.directive("passwd").unwrap_or(self.server).note(format!(
                "write the password of {user} into /etc/lvsd/{file} on each director, with mode 600; until then, lvsd refuses the result"
            ));
        }
        monitor(kind)
            .with("user", user)
            .with_some("password_file", file)
            .with_some("database", self.directive("database").map(text))
    }

    /// Converts an FTP check. Without `receive`, ldirectord accepts a failed login, so only the greeting is checked.
    fn ftp(&self, target: &Target<'a>) -> Monitor {
        let (file, (line, receive)) = self.exchange(target);
        if receive.is_empty() {
            return greeting("tcp", "^220");
        }
        line.note(format!("lvsd logs in, but does not fetch /{file}: to compare the file, write a monitor with type = \"exec\""));
        let (user, password) = self.login().unwrap_or(("anonymous", "lvsd@"));
        greeting("tcp", "(?m)^230[ -]")
            .with_payload(&to_bytes(&format!("USER {user}\r\nPASS {password}\r\nQUIT\r\n")))
    }

    /// Converts a `simpletcp` check. ldirectord uses the service's transport protocol, and matches each line of the response separately.
    fn simple(&self, target: &Target<'a>) -> Monitor {
        let (request, (line, receive)) = self.exchange(target);
        let kind = if target.service.is(Protocol::Udp) { "udp" } else { "tcp" };
        let monitor = monitor(kind).with_payload(&to_bytes(&request.replace(r"\n", "\n")));
        match receive {
            "" => monitor.with("matches", "^"),
            _ => expecting(monitor, line, receive, "m"),
        }
    }
}
