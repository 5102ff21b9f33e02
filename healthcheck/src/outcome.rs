//! The result of a single check, with the codes of HAProxy.

use std::io;
use std::time::Duration;

use strum::{Display, EnumString, IntoStaticStr};

use crate::{Check, Hosts, Monitor, Reply};

/// The shortest timeout that a monitor program is assumed to have itself.
const MIN_PROGRAM_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of a check, and the layer that it comes from.
///
/// Source: HAProxy's management guide, "check status".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Display, EnumString, IntoStaticStr)]
#[strum(const_into_str)]
pub enum Code {
    /// The health check reached the server, and checked nothing above layer 4.
    #[strum(serialize = "L4OK")]
    L4Ok,
    /// The health check could not connect before its timeout.
    #[strum(serialize = "L4TOUT")]
    L4Timeout,
    /// The connection was refused, or there is no route to the realserver.
    #[strum(serialize = "L4CON")]
    L4Connection,
    /// The TLS handshake was completed, and nothing else was checked.
    #[strum(serialize = "L6OK")]
    L6Ok,
    /// The TLS handshake did not end before the deadline.
    #[strum(serialize = "L6TOUT")]
    L6Timeout,
    /// The TLS handshake failed: an alert, an invalid certificate, or no TLS at all.
    #[strum(serialize = "L6RSP")]
    L6Response,
    /// The application responded as expected.
    #[strum(serialize = "L7OK")]
    L7Ok,
    /// The application's response was not complete before the deadline.
    #[strum(serialize = "L7TOUT")]
    L7Timeout,
    /// The response violates the protocol, or ended too soon.
    #[strum(serialize = "L7RSP")]
    L7Response,
    /// The response is valid, but not the expected one: another status, or another body.
    #[strum(serialize = "L7STS")]
    L7Status,
    /// The monitor program ended with exit status 0, or the monitored process or unit runs.
    #[strum(serialize = "EXEC_OK")]
    ExecOk,
    /// The monitor program failed, was killed, or could not be started; or the monitored process or unit does not run.
    #[strum(serialize = "EXEC_FAIL")]
    ExecFail,
}

impl Code {
    /// Whether the check passed.
    #[must_use]
    pub const fn passed(self) -> bool {
        matches!(self, Self::L4Ok | Self::L6Ok | Self::L7Ok | Self::ExecOk)
    }

    /// The name of the check's result code as users see it, such as `L4OK`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// What checks show about the network between this machine and a host. A later variant is stronger evidence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contact {
    /// There is no result, or only the failure of a program.
    #[default]
    Unknown,
    /// No packet has come back.
    Silent,
    /// The host answers, if only with a handshake or a refusal.
    Answers,
}

/// The result of a single health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Whether and why the check passed or failed.
    pub code: Code,
    /// A description of the check's result in one line of printable text, at most [`MAX_DETAIL`](Self::MAX_DETAIL) bytes long: `200 OK`,
    /// `connection refused`, `certificate expired 3 days ago`.
    pub detail: String,
    /// How long the check took.
    pub took: Duration,
    /// The weight and state that an agent or monitor program has reported for the realserver.
    pub reply: Option<Reply>,
    /// The kind of the I/O error that has failed the check, such as a refused connection.
    pub error: Option<io::ErrorKind>,
    /// Whether a limit of this machine may have caused the failure. Such a result changes no verdict.
    pub is_inconclusive: bool,
    /// Whether a database works, and fails only because the monitor demands another role.
    pub has_other_role: bool,
}

impl Outcome {
    /// The maximum length of the text that describes a check's result, in bytes.
    pub const MAX_DETAIL: usize = 200;

    /// Creates the result of a health check. Its description may come from an untrusted source, and is sanitised.
    #[must_use]
    pub fn new(code: Code, detail: impl AsRef<str>, took: Duration) -> Self {
        Self {
            code,
            detail: sanitize(detail.as_ref()),
            took,
            reply: None,
            error: None,
            is_inconclusive: false,
            has_other_role: false,
        }
    }

    /// Appends a short remark to the description, which is shortened if both do not fit.
    #[must_use]
    pub fn with_hint(mut self, hint: &str) -> Self {
        let ending = format!("; {hint}");
        shorten(&mut self.detail, Self::MAX_DETAIL.saturating_sub(ending.len()));
        self.detail.push_str(&ending);
        self
    }

    /// Whether the checked host has answered in any way, also with a refusal or a wrong response.
    pub(crate) fn is_answer(&self) -> bool {
        self.code.passed()
            || matches!(self.code, Code::L6Response | Code::L7Response | Code::L7Status)
            || self.error == Some(io::ErrorKind::ConnectionRefused)
    }

    /// Whether any packet of the host has arrived. Over TCP, the timeouts of higher layers follow a complete handshake.
    #[must_use]
    pub fn contact(&self, monitor: &Monitor) -> Contact {
        match self.code {
            code if code.passed() => Contact::Answers,
            _ if self.is_inconclusive || matches!(monitor.check, Check::Exec(_)) => Contact::Unknown,
            Code::L4Timeout | Code::L4Connection if self.may_be_packet_loss(monitor) => Contact::Silent,
            Code::L7Timeout if monitor.check.uses_udp() => Contact::Silent,
            _ => Contact::Answers,
        }
    }

    /// Whether dropped packets can explain the result: it is a timeout or a local error, and neither a refusal nor a wrong answer.
    #[must_use]
    pub fn may_be_packet_loss(&self, monitor: &Monitor) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset};
        match (self.code, &monitor.check) {
            (Code::L4Timeout | Code::L6Timeout | Code::L7Timeout, _) => true,
            (Code::L4Connection, _) => {
                !matches!(self.error, None | Some(ConnectionRefused | ConnectionReset | BrokenPipe))
            }
            // Only the duration shows that a program may have waited in vain. A check that shares a run does not know that duration.
            (Code::ExecFail, Check::Exec(exec)) => {
                matches!(exec.hosts, Hosts::All(_)) || self.took >= monitor.timeout.min(MIN_PROGRAM_TIMEOUT)
            }
            _ => false,
        }
    }
}

/// Returns the first line without control characters, cut at [`Outcome::MAX_DETAIL`].
fn sanitize(text: &str) -> String {
    if text.len() <= Outcome::MAX_DETAIL && text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text.trim_ascii().to_owned();
    }
    let line = text.trim().lines().next().unwrap_or_default();
    let mut clean = line.replace(char::is_control, "\u{fffd}");
    shorten(&mut clean, Outcome::MAX_DETAIL);
    clean
}

fn shorten(text: &mut String, max_bytes: usize) {
    if text.len() > max_bytes {
        let end = (0..=max_bytes.saturating_sub(3)).rev().find(|&end| text.is_char_boundary(end));
        text.truncate(end.unwrap_or(0));
        text.push_str("...");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_detail_leaves_room_for_its_hint() {
        let outcome = Outcome::new(Code::L7Status, "x".repeat(300), Duration::ZERO).with_hint("hint");
        assert_eq!(outcome.detail, format!("{}...; hint", "x".repeat(191)));
    }

    #[test]
    fn a_detail_is_one_printable_line_of_bounded_length() {
        let cases = [
            ("plain", "200 OK", "200 OK".to_owned()),
            ("second line", " first\nsecond", "first".to_owned()),
            ("escape sequence", "a\u{1b}[31mb", "a\u{fffd}[31mb".to_owned()),
            ("too long", &"x".repeat(300), format!("{}...", "x".repeat(197))),
            ("cut inside a character", &"é".repeat(150), format!("{}...", "é".repeat(98))),
        ];
        for (name, text, expected) in cases {
            assert_eq!(Outcome::new(Code::L7Ok, text, Duration::ZERO).detail, expected, "{name}");
        }
    }
}
