//! Exchanges greetings with an SMTP server (RFC 5321).

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::{Attempt, ProbeResult, Result};
use crate::{Code, Smtp, dialer};

/// The maximum length of a reply line in bytes: twice the limit of RFC 5321, 4.5.3.1.5, which some servers exceed.
const MAX_LINE: usize = 1024;
const MAX_LINES: usize = 128;

pub(super) async fn check(attempt: &Attempt<'_>, smtp: &Smtp) -> Result {
    if smtp.hello.contains(char::is_control) {
        return Err(ProbeResult::new(Code::L7Response, "`hello` contains a control character"));
    }
    let mut server = BufReader::new(attempt.connect().await?);
    let greeting = attempt.step(Code::L7Timeout, "no greeting", greet(&mut server, &smtp.hello)).await;
    if greeting.is_ok() {
        // `QUIT` makes the server close the connection first.
        let _ = server.get_ref().try_write(b"QUIT\r\n");
    }
    dialer::close_later(server.into_inner(), attempt.close_deadline());
    Ok(ProbeResult::new(Code::L7Ok, greeting?))
}

/// Returns the server's 220 greeting, if the server also accepts EHLO or, as a fallback, HELO.
async fn greet(server: &mut BufReader<TcpStream>, hello: &str) -> Result<String> {
    let greeting = read_reply(server).await?.expect("greeting", 220)?;
    let mut reply = command(server, &format!("EHLO {hello}")).await?;
    if reply.code / 100 == 5 {
        reply = command(server, &format!("HELO {hello}")).await?;
    }
    reply.expect("hello", 250)?;
    Ok(greeting)
}

/// Sends an SMTP command and reads the reply.
async fn command(server: &mut BufReader<TcpStream>, command: &str) -> Result<Reply> {
    server.write_all(format!("{command}\r\n").as_bytes()).await.map_err(|error| connection_error(&error))?;
    read_reply(server).await
}

#[derive(Debug, PartialEq, Eq)]
struct Reply {
    code: u16,
    /// The last line of the SMTP reply, including the reply code.
    line: String,
}

impl Reply {
    /// Returns the last line of the SMTP reply if its code is the expected one, and otherwise fails the check.
    fn expect(self, what: &str, code: u16) -> Result<String> {
        if self.code == code {
            Ok(self.line)
        } else {
            Err(ProbeResult::new(Code::L7Status, format!("{what} refused: {}", self.line)))
        }
    }
}

/// Reads an SMTP reply, which may have several lines.
async fn read_reply(server: &mut (impl AsyncBufRead + Unpin)) -> Result<Reply> {
    for _ in 0..MAX_LINES {
        let mut line = Vec::new();
        let limit = MAX_LINE as u64;
        server.take(limit).read_until(b'\n', &mut line).await.map_err(|error| connection_error(&error))?;
        let text = String::from_utf8_lossy(line.trim_ascii_end());
        if !line.ends_with(b"\n") {
            let reason = if line.len() < MAX_LINE { "closed inside a reply" } else { "line without end" };
            return Err(ProbeResult::new(Code::L7Response, reason));
        }
        match parse_line(&text) {
            Some((code, IsLast(true))) => return Ok(Reply { code, line: text.into_owned() }),
            Some((_, IsLast(false))) => {}
            None => return Err(ProbeResult::new(Code::L7Response, format!("not SMTP: {text}"))),
        }
    }
    Err(ProbeResult::new(Code::L7Response, "reply without end"))
}

/// Whether a line is the last one of its SMTP reply.
#[derive(Debug, PartialEq, Eq)]
struct IsLast(bool);

/// Parses the code of an SMTP reply line. A hyphen after the code means that another line follows.
fn parse_line(line: &str) -> Option<(u16, IsLast)> {
    let (code, text) = line.split_at_checked(3)?;
    let is_last = match text.bytes().next() {
        None | Some(b' ') => IsLast(true),
        Some(b'-') => IsLast(false),
        Some(_) => return None,
    };
    let is_number = code.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| code.parse().ok())?.map(|code| (code, is_last))
}

fn connection_error(error: &io::Error) -> ProbeResult {
    ProbeResult::io_error(Code::L7Response, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_lines_are_parsed() {
        let cases = [
            ("one line", "220 mail.example ESMTP", Some((220, IsLast(true)))),
            ("code alone", "250", Some((250, IsLast(true)))),
            ("more to come", "250-mail.example", Some((250, IsLast(false)))),
            ("short", "25", None),
            ("sign", "+25 hi", None),
            ("no separator", "2500", None),
            ("inside a character", "25é", None),
            ("empty", "", None),
        ];
        for (name, line, expected) in cases {
            assert_eq!(parse_line(line), expected, "{name}");
        }
    }
}
