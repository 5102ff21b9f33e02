//! Lookups of hosts, users and groups through the system's name services, and of ports in `/etc/services`.

use std::net::{IpAddr, ToSocketAddrs};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::{fs, io};

use ipvs::Protocol;

pub static SERVICES: LazyLock<Services> = LazyLock::new(|| {
    let file = fs::read("/etc/services").unwrap_or_default();
    Services::parse(&String::from_utf8_lossy(&file))
});

/// All addresses of a host. Can take many seconds.
pub fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Some(lines) = system_database("ahosts", host) {
        return Ok(parse_addresses(&lines));
    }
    Ok((host, 0).to_socket_addrs()?.map(|address| address.ip()).collect())
}

/// The UID and the primary GID of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UserIds {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// The UID and primary GID of a user according to `getent`. Always `None` unless this is a static musl build.
pub(crate) fn user(name: &str) -> Option<UserIds> {
    parse_user(&system_database("passwd", name)?, name)
}

/// The GIDs of a user's groups according to `getent`. Always `None` unless this is a static musl build.
pub(crate) fn groups(user: &str) -> Option<Vec<u32>> {
    let line = system_database("initgroups", user)?;
    line.split_ascii_whitespace().skip(1).map(|gid| gid.parse().ok()).collect()
}

/// The name of a host with its domain, as `hostname --fqdn` finds it. Can take many seconds.
#[must_use]
pub fn canonical(host: &str) -> Option<String> {
    getent("ahosts", host)?.lines().next()?.split_ascii_whitespace().nth(2).map(str::to_owned)
}

/// Runs `getent`, but only in a static musl build: musl cannot use NSS directory services and returns at most 48 addresses per host.
fn system_database(database: &str, key: &str) -> Option<String> {
    if cfg!(target_env = "musl") { getent(database, key) } else { None }
}

/// Returns the output of `getent`; `None` if the entry does not exist or `getent` is not installed.
fn getent(database: &str, key: &str) -> Option<String> {
    let output = Command::new("getent")
        .args(["--", database, key])
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Parses the output of `getent ahosts`, which repeats each address for every socket type.
fn parse_addresses(lines: &str) -> Vec<IpAddr> {
    let addresses = lines.lines().filter(|line| line.contains("STREAM"));
    addresses.filter_map(|line| line.split_ascii_whitespace().next()?.parse().ok()).collect()
}

/// Parses a passwd(5) line into UID and GID. The name must match, because `getent` also finds users by UID.
fn parse_user(line: &str, name: &str) -> Option<UserIds> {
    let mut fields = line.trim_end().split(':');
    if fields.next()? != name {
        return None;
    }
    let _password = fields.next()?;
    let uid = fields.next()?.parse().ok()?;
    let gid = fields.next()?.parse().ok()?;
    Some(UserIds { uid, gid })
}

/// Looks up a port name in `/etc/services`, assuming that the name has the same port for all protocols.
pub(crate) fn port(service: &str) -> Option<u16> {
    Protocol::ALL.into_iter().find_map(|protocol| SERVICES.port(service, protocol))
}

/// The lines of a services(5) file.
pub struct Services(Vec<Service>);

struct Service {
    names: Vec<String>,
    port: u16,
    protocol: Protocol,
}

impl Services {
    fn parse(file: &str) -> Self {
        let service = |line: &str| {
            let mut words = line.split('#').next()?.split_ascii_whitespace();
            let name = words.next()?;
            let (port, protocol) = words.next()?.split_once('/')?;
            Some(Service {
                names: std::iter::once(name).chain(words).map(str::to_owned).collect(),
                port: port.parse().ok()?,
                protocol: Protocol::ALL.into_iter().find(|candidate| candidate.name() == protocol)?,
            })
        };
        Self(file.lines().filter_map(service).collect())
    }

    #[must_use]
    pub fn port(&self, name: &str, protocol: Protocol) -> Option<u16> {
        let is_match = |service: &&Service| {
            service.protocol == protocol && service.names.iter().any(|candidate| candidate == name)
        };
        self.0.iter().find(is_match).map(|service| service.port)
    }

    #[must_use]
    pub fn name(&self, port: u16, protocol: Protocol) -> Option<&str> {
        let is_match = |service: &&Service| service.protocol == protocol && service.port == port;
        let service = self.0.iter().find(is_match)?;
        service.names.first().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    mod properties;

    use super::*;

    const FILE: &str = "\
# comment
http\t\t80/tcp\t\twww\t\t# WorldWideWeb
domain 53/tcp
domain 53/udp
alternative 80/tcp

nonsense
bad port/tcp
datagram 7/ddp
sctp-only 9899/sctp
";

    #[test]
    fn hosts_and_users_are_found_as_by_other_programs() {
        let addresses = parse_addresses(&getent("ahosts", "localhost").unwrap());
        assert!(addresses.iter().all(IpAddr::is_loopback) && !addresses.is_empty(), "{addresses:?}");
        assert_eq!(parse_user(&getent("passwd", "root").unwrap(), "root"), Some(UserIds { uid: 0, gid: 0 }));
        assert_eq!(parse_user(&getent("passwd", "0").unwrap(), "0"), None);
        assert_eq!(getent("passwd", "nobody.example"), None);
    }

    #[test]
    fn services_are_found_by_name_and_by_port() {
        let services = Services::parse(FILE);
        let by_name = [
            ("http", Protocol::Tcp, Some(80)),
            ("www", Protocol::Tcp, Some(80)),
            ("www", Protocol::Udp, None),
            ("domain", Protocol::Udp, Some(53)),
            ("sctp-only", Protocol::Sctp, Some(9899)),
            ("comment", Protocol::Tcp, None),
            ("WorldWideWeb", Protocol::Tcp, None),
            ("", Protocol::Tcp, None),
        ];
        for (name, protocol, port) in by_name {
            assert_eq!(services.port(name, protocol), port, "{name}/{protocol}");
        }
        assert_eq!(services.name(80, Protocol::Tcp), Some("http"), "the first line wins");
        assert_eq!(services.name(80, Protocol::Udp), None);
        assert_eq!(services.name(0, Protocol::Tcp), None);
    }
}
