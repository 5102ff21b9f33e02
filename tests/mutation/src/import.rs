//! Configurations of other programs.

use std::net::IpAddr;
use std::path::Path;

use formats::import::{Format, Options, convert_text};
use lvsd::config::Config;

const FORMATS: [(Format, &str); 8] = [
    (Format::Ldirectord, "ldirectord.cf"),
    (Format::Keepalived, "keepalived.conf"),
    (Format::Heartbeat, "ha.cf"),
    (Format::Heartbeat, "haresources"),
    (Format::Heartbeat, "authkeys"),
    (Format::Cib, "cib.xml"),
    (Format::Mon, "mon.cf"),
    (Format::Ipvsadm, "rules"),
];

/// Converts `bytes` from each format. The result must be TOML, and all messages must be printable. Returns whether there is a result.
pub fn check(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let node = |name: &str, last| (name.to_owned(), vec![IpAddr::from([192, 0, 2, last])]);
    let results = FORMATS.map(|(format, name)| {
        let options = Options {
            nodes: vec![node("litsha21", 21), node("litsha22", 22), node("litsha23", 23)],
            offline: true,
            ..Options::default()
        };
        let messages = match convert_text(format, name, &text, options) {
            Ok(converted) => {
                if let Err(report) = Config::parse(Path::new("f"), converted.text.as_bytes()) {
                    let report = report.with_excerpts(false).to_string();
                    assert!(!report.contains("toml.io"), "{report}");
                }
                converted.notes.iter().map(ToString::to_string).collect()
            }
            Err(error) => vec![error.to_string()],
        };
        let is_printable = |message: &String| !message.contains(|it: char| it.is_control() && it != '\n');
        assert!(messages.iter().all(is_printable), "{messages:?}");
        messages.iter().all(|message| !message.contains("help: "))
    });
    results.contains(&true)
}
