//! What an event or a finding is about.
//!
//! The API, the log, the history file and other directors get an [`Object`] as text, whose spelling is released. Only this module writes
//! and reads that text.

use std::fmt::Display;

use config::Name;
use ipnet::IpNet;
use serde::Deserialize;
use serde_with::SerializeDisplay;

#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display, SerializeDisplay, Deserialize,
)]
#[serde(from = "String")]
pub enum Object {
    #[strum(to_string = "service {0}")]
    Service(String),
    /// A service as the kernel has it: its name, and its protocol and address.
    #[strum(to_string = "{0} ({1})")]
    IpvsService(String, String),
    /// A realserver as the subject of a diagnosed problem: the names of its service and of the realserver.
    #[strum(to_string = "realserver {0}/{1}")]
    Realserver(String, String),
    /// A realserver as the subject of an event: the names of its service and of the realserver.
    #[strum(to_string = "{0}/{1}")]
    Member(String, String),
    #[strum(to_string = "vip {0}")]
    Vip(String),
    #[strum(to_string = "node {0}")]
    Node(String),
    /// A heartbeat link: its number, counted from 1, and the name of the peer.
    #[strum(to_string = "link {0} to {1}")]
    Link(u8, String),
    #[strum(to_string = "interface {0}")]
    Interface(String),
    /// An IP address on the named interface.
    #[strum(to_string = "{0} on {1}")]
    Address(IpNet, String),
    /// A DNS name or a file that lists realservers.
    #[strum(to_string = "source {0}")]
    Source(String),
    #[strum(to_string = "file")]
    File,
    #[strum(to_string = "connections")]
    Connections,
    /// The number of further objects that a large change has affected, and that get no events of their own.
    #[strum(to_string = "{0} more")]
    More(usize),
    /// An object that is known only by its name, such as a sysctl, a path, or the service in a `service_changed` event.
    #[strum(to_string = "{0}")]
    Named(String),
}

impl Object {
    pub fn realserver(service: impl Display, name: impl Display) -> Self {
        Self::Realserver(service.to_string(), name.to_string())
    }

    fn parse(text: &str) -> Option<Self> {
        let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
        if let Some(id) = rest.strip_prefix('(').and_then(|inner| inner.strip_suffix(')')) {
            return Some(Self::IpvsService(first.to_owned(), id.to_owned()));
        }

        Some(match (first, rest) {
            ("file", "") => Self::File,
            ("connections", "") => Self::Connections,
            (word, "") => {
                let (service, realserver) = word.split_once('/')?;
                // An absolute path also has a slash, but no service name before it.
                let service = Name::new(service)?;
                Self::Member(service.to_string(), realserver.to_owned())
            }
            ("service", name) => Self::Service(name.to_owned()),
            ("realserver", name) => {
                let (service, realserver) = name.split_once('/')?;
                Self::realserver(service, realserver)
            }
            ("vip", name) => Self::Vip(name.to_owned()),
            ("node", name) => Self::Node(name.to_owned()),
            ("link", link) => {
                let (number, peer) = link.split_once(" to ")?;
                Self::Link(number.parse().ok()?, peer.to_owned())
            }
            ("interface", name) => Self::Interface(name.to_owned()),
            ("source", name) => Self::Source(name.to_owned()),
            (count, "more") => Self::More(count.parse().ok()?),
            (net, place) => {
                let interface = place.strip_prefix("on ")?;
                Self::Address(net.parse().ok()?, interface.to_owned())
            }
        })
    }
}

/// Parses the subject of an event or a problem without loss: an unknown spelling, for example of a later release, becomes
/// [`Object::Named`].
impl<T: AsRef<str>> From<T> for Object {
    fn from(text: T) -> Self {
        let text = text.as_ref();
        match Self::parse(text) {
            Some(object) if object.to_string() == text => object,
            _ => Self::Named(text.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_spellings_are_written_and_read() {
        let table = [
            ("service more", Object::Service("more".into())),
            ("vip (tcp 192.0.2.1:80)", Object::IpvsService("vip".into(), "tcp 192.0.2.1:80".into())),
            ("realserver http/a at 192.0.2.1:80", Object::realserver("http", "a at 192.0.2.1:80")),
            ("http/[::1]:80", Object::Member("http".into(), "[::1]:80".into())),
            ("vip web", Object::Vip("web".into())),
            ("node a", Object::Node("a".into())),
            ("link 2 to a", Object::Link(2, "a".into())),
            ("interface eth0", Object::Interface("eth0".into())),
            ("192.0.2.1/24 on eth0", Object::Address("192.0.2.1/24".parse().unwrap(), "eth0".into())),
            ("source /my servers", Object::Source("/my servers".into())),
            ("file", Object::File),
            ("connections", Object::Connections),
            ("7 more", Object::More(7)),
        ];
        let others = ["", "vip", "file ", "07 more", "link x to a", "/etc/lvsd.toml", "pool web"];
        for (text, object) in table.into_iter().chain(others.map(|it| (it, Object::Named(it.into())))) {
            assert_eq!(serde_json::to_value(&object).unwrap(), text);
            assert_eq!(serde_json::from_value::<Object>(text.into()).unwrap(), object);
        }
    }
}
