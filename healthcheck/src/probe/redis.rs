//! Logs in to Redis, sends `PING`, and asks for the server's role and whether it serves clients.

mod info;

use bytes::{Buf, BytesMut};
use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::encode::encode;
use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame};

use self::info::Info;
use super::connection::Connection;
use super::database::{fail_on_refusal, judge_role, optional};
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
        let client = tls_configs.get(attempt, &tls.trust).await?;
        server = server.start_tls(attempt, tls, client, None).await?;
    }
    let result = converse(attempt, &mut server, login).await;
    server.close(attempt, &command(&["QUIT"])?).await;
    result
}

async fn converse(attempt: &Attempt<'_>, server: &mut Connection, login: &Database) -> Result {
    attempt.step(Code::L7Timeout, "no answer", log_in_and_ping(server, login)).await?;
    let query = info(server, &["INFO", "replication"]);
    if login.role.is_none() && login.min_replicas == 0 {
        // An account or a proxy may allow only `PING`.
        let replication = optional(attempt, query).await;
        if let Some(replication) = &replication {
            fail_on_refusal(attempt, refusal(server, login, replication)).await?;
        }
        return Ok(ProbeResult::own(Code::L7Ok, "PONG"));
    }
    let replication = attempt.step(Code::L7Timeout, "no answer", query).await?;
    fail_on_refusal(attempt, refusal(server, login, &replication)).await?;
    judge_replication(login, &replication)
}

async fn log_in_and_ping(server: &mut Connection, login: &Database) -> Result<()> {
    if let Some(password) = &login.password {
        match &login.user {
            Some(user) => call(server, &["AUTH", user, password.expose()]).await?,
            None => call(server, &["AUTH", password.expose()]).await?,
        };
    }
    // Unlike `INFO`, `PING` fails while the server loads its data or refuses to serve stale data.
    if call(server, &["PING"]).await? != b"PONG" {
        return Err(invalid());
    }
    Ok(())
}

fn judge_replication(login: &Database, replication: &Info) -> Result {
    let role = match replication.get("role") {
        Some("master") => DatabaseRole::Primary,
        Some("slave" | "replica") => DatabaseRole::Replica,
        _ => return Err(ProbeResult::own(Code::L7Status, "server is neither a primary nor a replica")),
    };
    let replicas = replication.good_replicas();
    if role == DatabaseRole::Primary && replicas < login.min_replicas as usize {
        let cause = format!("primary has {replicas} of {} replicas (min_replicas)", login.min_replicas);
        return Err(ProbeResult::own(Code::L7Status, cause));
    }
    judge_role(login, role)
}

/// Why a server that answers `PING` cannot serve the clients that the monitor stands for.
async fn refusal(
    server: &mut Connection,
    login: &Database,
    replication: &Info,
) -> Result<Option<&'static str>> {
    let is_for_writers = login.role == Some(DatabaseRole::Primary);
    if replication.get("master_link_status") == Some("down") {
        // Redis 6.0 answers `PING` in spite of `replica-serve-stale-data no`.
        if error_of_read(server).await?.as_deref() == Some("MASTERDOWN") {
            return Ok(Some("MASTERDOWN: replica has lost its primary, and serves no stale data"));
        }
        // A replica that has restarted can have data from its disk.
        if replication.was_never_linked() && !info(server, &["INFO", "keyspace"]).await?.has_keys() {
            return Ok(Some("replica has no data: it has not yet synchronised with its primary"));
        }
    }

    if info(server, &["INFO", "cluster"]).await?.get("cluster_enabled") != Some("1") {
        return Ok(None);
    }
    if info(server, &["CLUSTER", "INFO"]).await?.get("cluster_state") != Some("fail") {
        return Ok(None);
    }
    // With `cluster-allow-reads-when-down`, a node serves or redirects readers.
    if !is_for_writers && error_of_read(server).await?.as_deref() != Some("CLUSTERDOWN") {
        return Ok(None);
    }
    Ok(Some("CLUSTERDOWN: cluster_state is fail; a slot has no node, or this node reaches no majority"))
}

/// The first word of the error that a reader gets. It does not matter whether the key exists.
async fn error_of_read(server: &mut Connection) -> Result<Option<String>> {
    match request(server, &["EXISTS", "lvsd"]).await? {
        OwnedFrame::Error(text) => Ok(text.split(' ').next().map(str::to_owned)),
        _ => Ok(None),
    }
}

async fn info(server: &mut Connection, words: &[&str]) -> Result<Info> {
    Ok(Info::new(&call(server, words).await?))
}

/// Sends a command whose reply is a string. An error reply is a failure.
async fn call(server: &mut Connection, words: &[&str]) -> Result<Vec<u8>> {
    match request(server, words).await? {
        OwnedFrame::SimpleString(text) | OwnedFrame::BulkString(text) => Ok(text),
        OwnedFrame::Error(text) => Err(ProbeResult::new(Code::L7Status, text)),
        _ => Err(invalid()),
    }
}

async fn request(server: &mut Connection, words: &[&str]) -> Result<OwnedFrame> {
    server.send(&command(words)?).await?;
    server.receive(take_reply).await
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
