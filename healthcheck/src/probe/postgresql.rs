//! Logs in to PostgreSQL, and asks whether the server is in recovery, as a standby always is.

use std::io;

use bytes::{Buf, BytesMut};
use fallible_iterator::FallibleIterator;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::{Header, Message, ParameterStatusBody};
use postgres_protocol::message::frontend;

use super::connection::{Connection, MAX_RECEIVED};
use super::database::{compute, judge_role, no_tls, password_needs_tls};
use super::tls::TlsConfigs;
use super::{Attempt, ProbeResult, Result};
use crate::{Code, Database, DatabaseRole};

pub(super) async fn check(attempt: &Attempt<'_>, login: &Database, tls_configs: &TlsConfigs) -> Result {
    let mut server = Connection::open(attempt).await?;
    if let Some(tls) = &login.tls {
        attempt.step(Code::L6Timeout, "no TLS handshake", request_tls(&mut server)).await?;
        let client = tls_configs.get(attempt, &tls.trust).await?;
        server = server.start_tls(attempt, tls, client, None).await?;
    }
    let server_kind = attempt.step(Code::L7Timeout, "no login", log_in(&mut server, login)).await?;
    let result = attempt
        .step(Code::L7Timeout, "no answer to the query", examine(&mut server, login, server_kind))
        .await;
    let mut quit = BytesMut::new();
    frontend::terminate(&mut quit);
    server.close(attempt, &quit).await;
    result
}

/// What has accepted a login.
#[derive(Clone, Copy)]
enum ServerKind {
    Database,
    /// The database `pgbouncer` of that pooler, which understands no SQL.
    PoolerConsole,
}

async fn examine(server: &mut Connection, login: &Database, server_kind: ServerKind) -> Result {
    match server_kind {
        ServerKind::Database if !login.login_only => judge_role(login, role(server).await?),
        ServerKind::PoolerConsole if login.role.is_some() => {
            let cause = "PgBouncer's own database has no role; name another `database`, or take `role` out";
            Err(ProbeResult::own(Code::L7Status, cause))
        }
        _ => Ok(ProbeResult::own(Code::L7Ok, "login accepted")),
    }
}

async fn request_tls(server: &mut Connection) -> Result<()> {
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    server.send(&request).await?;
    match server.receive(|bytes| Ok(bytes.try_get_u8().ok())).await? {
        b'S' => Ok(()),
        b'N' => Err(no_tls()),
        _ => Err(invalid()),
    }
}

async fn log_in(server: &mut Connection, login: &Database) -> Result<ServerKind> {
    let [user, database] = [&login.user, &login.name].map(|text| text.as_deref().unwrap_or_default());
    let password = || match &login.password {
        Some(password) => Ok(password.expose().as_bytes()),
        None => Err(ProbeResult::new(Code::L7Status, "server asks for a password; add `password_file`")),
    };
    let parameters = [("user", user), ("database", database), ("application_name", "lvsd")];
    send(server, |out| frontend::startup_message(parameters, out)).await?;
    match receive(server).await? {
        Message::AuthenticationOk => {}
        Message::AuthenticationSasl(_) => scram(server, password()?).await?,
        Message::AuthenticationMd5Password(challenge) => {
            let hash = md5_hash(user.as_bytes(), password()?, challenge.salt());
            send(server, |out| frontend::password_message(hash.as_bytes(), out)).await?;
        }
        Message::AuthenticationCleartextPassword if login.tls.is_none() => return Err(password_needs_tls()),
        Message::AuthenticationCleartextPassword => {
            let password = password()?;
            send(server, |out| frontend::password_message(password, out)).await?;
        }
        Message::AuthenticationGss | Message::AuthenticationSspi => {
            let cause = "login with Kerberos is not supported; use scram-sha-256 in pg_hba.conf";
            return Err(ProbeResult::new(Code::L7Status, cause));
        }
        _ => return Err(invalid()),
    }
    let mut server_kind = ServerKind::Database;
    loop {
        match receive(server).await? {
            Message::ParameterStatus(parameter) if is_version_of_pooler(&parameter) => {
                server_kind = ServerKind::PoolerConsole
            }
            Message::ReadyForQuery(_) => return Ok(server_kind),
            _ => {}
        }
    }
}

/// For its other databases, the pooler passes on the version of PostgreSQL.
fn is_version_of_pooler(parameter: &ParameterStatusBody) -> bool {
    matches!(parameter.name(), Ok("server_version"))
        && parameter.value().is_ok_and(|version| version.ends_with("/bouncer"))
}

async fn scram(server: &mut Connection, password: &[u8]) -> Result<()> {
    let failed = |error| ProbeResult::new(Code::L7Response, format!("login failed: {error}"));
    let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
    send(server, |out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)).await?;
    let Message::AuthenticationSaslContinue(challenge) = receive(server).await? else {
        return Err(invalid());
    };
    // The server chooses how often the password is hashed: by default 4,096 times. The library allows 100,000.
    let hashed = compute(move || scram.update(challenge.data()).map(|()| scram));
    let mut scram = hashed.await?.map_err(failed)?;
    send(server, |out| frontend::sasl_response(scram.message(), out)).await?;
    let Message::AuthenticationSaslFinal(proof) = receive(server).await? else { return Err(invalid()) };
    scram.finish(proof.data()).map_err(failed)
}

async fn role(server: &mut Connection) -> Result<DatabaseRole> {
    send(server, |out| frontend::query("SELECT pg_catalog.pg_is_in_recovery()", out)).await?;
    let mut role = None;
    loop {
        match receive(server).await? {
            Message::DataRow(row) => {
                let column = row.ranges().next().map_err(|_| invalid())?.flatten();
                role = match column.and_then(|range| row.buffer().get(range)) {
                    Some(b"f") => Some(DatabaseRole::Primary),
                    Some(b"t") => Some(DatabaseRole::Replica),
                    _ => None,
                };
            }
            Message::ReadyForQuery(_) => return role.ok_or_else(invalid),
            _ => {}
        }
    }
}

async fn send(server: &mut Connection, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
    let mut message = BytesMut::new();
    encode(&mut message).map_err(|error| ProbeResult::io_error(Code::L7Response, &error))?;
    server.send(&message).await
}

/// Returns the next message that is no notice. An error message fails the check.
async fn receive(server: &mut Connection) -> Result<Message> {
    loop {
        match server.receive(take_message).await? {
            Message::NoticeResponse(_) => {}
            Message::ErrorResponse(error) => {
                let text = error.fields().find(|field| Ok(field.type_() == b'M'));
                let text = text.ok().flatten().ok_or_else(invalid)?;
                let text = String::from_utf8_lossy(text.value_bytes()).into_owned();
                return Err(ProbeResult::new(Code::L7Status, text));
            }
            message => return Ok(message),
        }
    }
}

fn take_message(bytes: &mut BytesMut) -> Result<Option<Message>> {
    match Header::parse(bytes).map_err(|_| invalid())? {
        // The parser would reserve as much memory as the header announces.
        Some(header) if header.len().unsigned_abs() as usize > MAX_RECEIVED => Err(invalid()),
        _ => Message::parse(bytes).map_err(|_| invalid()),
    }
}

fn invalid() -> ProbeResult {
    ProbeResult::own(Code::L7Response, "not an answer of PostgreSQL")
}
