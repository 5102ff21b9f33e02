//! Logs in to Redis, sends `PING`, and asks for the server's role.

use bytes::{Buf, BytesMut};
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::encode::encode;
use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use super::connection::Connection;
use super::database::judge_role;
use super::tls::TlsConfigs;
use super::{Attempt, ProbeResult, Result};
use crate::{Code, Database, DatabaseRole};

/// The longest first line of a reply. The error about protected mode has about half of this.
const MAX_LINE: usize = 2048;
/// The longest line that announces the length of a string.
const MAX_LENGTH_LINE: usize = 16;

pub(super) async fn check(attempt: &Attempt<'_>, login: &Database, tls_configs: &TlsConfigs) -> Result {
    let mut server = Connection::open(attempt).await?;
    if let Some(tls) = &login.tls {
        server = server.start_tls(attempt, tls, tls_configs, None).await?;
    }
    let result = attempt.step(Code::L7Timeout, "no answer", converse(&mut server, login)).await;
    server.close(attempt, &command(&["QUIT"])?).await;
    result
}

async fn converse(server: &mut Connection, login: &Database) -> Result {
    match (&login.user, &login.password) {
        (Some(user), Some(password)) => drop(call(server, &["AUTH", user, password.expose()]).await?),
        (None, Some(password)) => drop(call(server, &["AUTH", password.expose()]).await?),
        (_, None) => {}
    }
    // Unlike `INFO`, `PING` fails while the server loads its data or refuses to serve stale data.
    if call(server, &["PING"]).await? != b"PONG" {
        return Err(invalid());
    }
    // An account or a proxy may allow no other command.
    if login.role.is_none() {
        return Ok(ProbeResult::own(Code::L7Ok, "PONG"));
    }
    let info = call(server, &["INFO", "replication"]).await?;
    match String::from_utf8_lossy(&info).lines().find_map(|line| line.strip_prefix("role:")) {
        Some("master") => judge_role(login, DatabaseRole::Primary),
        Some("slave" | "replica") => judge_role(login, DatabaseRole::Replica),
        _ => Err(ProbeResult::own(Code::L7Status, "server is neither a primary nor a replica")),
    }
}

/// Sends a command whose reply is a string. An error reply fails the check.
async fn call(server: &mut Connection, words: &[&str]) -> Result<Vec<u8>> {
    server.send(&command(words)?).await?;
    match server.receive(take_reply).await? {
        OwnedFrame::SimpleString(text) | OwnedFrame::BulkString(text) => Ok(text),
        OwnedFrame::Error(text) => Err(ProbeResult::new(Code::L7Status, text)),
        _ => Err(invalid()),
    }
}

fn command(words: &[&str]) -> Result<Vec<u8>> {
    let frame = OwnedFrame::Array(words.iter().map(|&word| OwnedFrame::BulkString(word.into())).collect());
    let mut bytes = vec![0; frame.encode_len(false)];
    encode(&mut bytes, &frame, false)
        .map_err(|error| ProbeResult::new(Code::L7Response, error.to_string()))?;
    Ok(bytes)
}

fn take_reply(bytes: &mut BytesMut) -> Result<Option<OwnedFrame>> {
    // The decoder follows nested arrays without a limit, which could overflow the stack.
    if bytes.starts_with(b"*") {
        return Err(invalid());
    }
    // The decoder searches the first line again after each read, which takes quadratic time.
    let limit = if bytes.starts_with(b"$") { MAX_LENGTH_LINE } else { MAX_LINE };
    if !bytes.windows(2).take(limit - 1).any(|pair| matches!(pair, [b'\r', b'\n'])) {
        return if bytes.len() < limit { Ok(None) } else { Err(invalid()) };
    }
    let Some((reply, length)) = decode(bytes).map_err(|_| invalid())? else { return Ok(None) };
    bytes.advance(length);
    Ok(Some(reply))
}

fn invalid() -> ProbeResult {
    ProbeResult::own(Code::L7Response, "not an answer of Redis")
}
