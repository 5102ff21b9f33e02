//! Sends bytes over TCP or TLS, and searches the answer.

use std::net::Shutdown;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::tls::{self, TlsConfigs};
use super::{Attempt, ProbeResult, Result};
use crate::{Code, Exchange, Expected, dialer, passwords};

/// How many bytes of an answer are searched. This bounds the work that a server can cause, since all bytes are searched
/// again when more arrive.
const MAX_ANSWER: usize = 4096;

/// How many final lines of a server's answer explain a failed login: the refusal, and up to two lines that answer `QUIT` or `LOGOUT`.
const LAST_LINES: usize = 3;

pub(super) async fn check(attempt: &Attempt<'_>, exchange: &Exchange, tls_configs: &TlsConfigs) -> Result {
    let mut connection = attempt.connect().await?;
    match &exchange.tls {
        None => {
            let result = converse(attempt, exchange, &mut connection).await;
            // Half-close, as the server may be waiting for another request. Not through a VIP, though: `TIME_WAIT` would block one of the
            // path's few source ports.
            if attempt.origin.through().is_none() {
                let _ = SockRef::from(&connection).shutdown(Shutdown::Write);
            }
            dialer::close_later(connection, attempt.close_deadline());
            result
        }
        Some(tls) => {
            let mut stream = tls::handshake(attempt, tls, tls_configs, connection).await?;
            let result = converse(attempt, exchange, &mut stream).await;
            tls::close_later(stream, attempt.close_deadline());
            result
        }
    }
}

async fn converse(
    attempt: &Attempt<'_>,
    exchange: &Exchange,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> Result {
    let mut answer = Vec::new();
    let conversation = async {
        let failed = |error| ProbeResult::io_error(Code::L7Response, &error);
        stream.write_all(&exchange.payload.expose()).await.map_err(failed)?;
        stream.flush().await.map_err(failed)?;
        search(&mut stream, &exchange.answer, &mut answer).await
    };
    let missing = format!("no {}", exchange.answer);
    match attempt.step(Code::L7Timeout, &missing, conversation).await {
        Ok(()) => Ok(ProbeResult::new(Code::L7Ok, first_line(&answer))),
        Err(failure) if answer.trim_ascii().is_empty() => Err(failure),
        Err(failure) => {
            let is_login =
                !passwords::in_payload(&exchange.payload).is_empty() && !answer.starts_with(b"HTTP/");
            let cause = if is_login { last_lines(&answer) } else { first_line(&answer) };
            Err(ProbeResult::new(failure.code, format!("{}: {cause}", failure.detail)))
        }
    }
}

/// Reads until the expected content has arrived, without waiting for EOF: a server may keep the connection open after answering.
async fn search(
    stream: &mut (impl AsyncRead + Unpin),
    expected: &Expected,
    answer: &mut Vec<u8>,
) -> Result<()> {
    while answer.len() < MAX_ANSWER {
        let room = (MAX_ANSWER - answer.len()) as u64;
        let read = stream.take(room).read_buf(answer).await;
        let length = read.map_err(|error| ProbeResult::io_error(Code::L7Response, &error))?;
        if length == 0 {
            break;
        }
        if expected.is_in(answer) {
            return Ok(());
        }
    }

    let searched = match answer.len() {
        0 => return Err(ProbeResult::new(Code::L7Response, "closed without an answer")),
        MAX_ANSWER => &format!("first {MAX_ANSWER} bytes of the answer have"),
        _ => "answer has",
    };
    Err(ProbeResult::new(Code::L7Status, format!("{searched} no {expected}")))
}

fn first_line(answer: &[u8]) -> String {
    let line = answer.split(|&byte| byte == b'\n').next().unwrap_or_default();
    String::from_utf8_lossy(line.trim_ascii()).into_owned()
}

fn last_lines(answer: &[u8]) -> String {
    let answer = String::from_utf8_lossy(answer.trim_ascii());
    let mut lines: Vec<_> = answer.lines().collect();
    lines.split_off(lines.len().saturating_sub(LAST_LINES)).join(" | ")
}
