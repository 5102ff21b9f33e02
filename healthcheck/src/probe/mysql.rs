//! Logs in to MySQL or MariaDB, and asks whether the server is read-only, or a Galera node that refuses queries.
//!
//! These servers block a host after `max_connect_errors` unfinished logins, and log each session that ends without `COM_QUIT`.

mod authentication;
mod galera;

use bytes::{Buf, BytesMut};
use mysql_common::collations::CollationId;
use mysql_common::constants::{CapabilityFlags, Command};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{
    AuthPlugin, AuthSwitchRequest, ErrPacket, HandshakePacket, HandshakeResponse, SslRequest,
};
use mysql_common::proto::MySerialize;
use rustls::{CertificateError, Error};

use self::authentication::Authentication;
use super::connection::{Connection, MAX_RECEIVED};
use super::database::{fail_on_refusal, judge_role, no_tls};
use super::tls::TlsConfigs;
use super::{Attempt, ProbeResult, Result};
use crate::{Code, Database, DatabaseRole};

// The first bytes of the server's packets.
const OK: u8 = 0;
const MORE_DATA: u8 = 1;
const AUTH_SWITCH: u8 = 0xfe;
const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;

/// A packet begins with the length of its payload in three bytes, and a sequence number.
const HEADER: usize = 4;
const QUIT: [u8; 5] = [1, 0, 0, 0, Command::COM_QUIT as u8];
const MAX_PACKET: u32 = 1 << 24;
/// The first version with the character set `utf8mb4`.
const MIN_VERSION: (u16, u16, u16) = (5, 5, 3);
/// The longest regular login has four packets of the server. A MariaDB account can have further methods.
const MAX_LOGIN_PACKETS: usize = 8;

/// A password of a length that the method `ed25519` accepts.
const WRONG_PASSWORD: [u8; 64] = [0; 64];

pub(super) async fn check(attempt: &Attempt<'_>, login: &Database, tls_configs: &TlsConfigs) -> Result {
    // The authorities are read first, so that a missing file leaves no login unfinished.
    let client = match &login.tls {
        Some(tls) => Some(tls_configs.get(attempt, &tls.trust).await?),
        None => None,
    };
    let mut session = Session { connection: Connection::open(attempt).await?, sequence: 0 };
    let greeting = attempt.step(Code::L7Timeout, "no greeting", session.receive()).await?;
    let greeting: HandshakePacket<'_> = ParseBuf(&greeting).parse(()).map_err(|_| invalid())?;

    if let Some(tls) = &login.tls
        && let Some(mut client) = client
    {
        if !greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL) {
            session.abandon(attempt, &greeting, Database::default()).await;
            return Err(no_tls());
        }
        let request = SslRequest::new(capabilities(login), MAX_PACKET, CollationId::UTF8MB4_GENERAL_CI as u8);
        attempt.step(Code::L6Timeout, "no TLS handshake", session.send(&encode(&request))).await?;
        let verifier = client.defer_verdict();
        let encrypted = session.connection.start_tls(attempt, tls, client, None).await;
        session.connection =
            encrypted.map_err(|failure| failure.with_remark("this counts towards max_connect_errors"))?;
        if let Some(refusal) = verifier.refusal() {
            // The server expects a database if the request for TLS has announced one.
            let name = login.name.is_some().then(|| "information_schema".to_owned());
            let announced = Database { tls: Some(tls.clone()), name, ..Database::default() };
            session.abandon(attempt, &greeting, announced).await;
            return Err(refused_certificate(refusal));
        }
    }

    attempt.step(Code::L7Timeout, "no login", session.log_in(&greeting, login)).await?;
    let result = examine(attempt, &mut session, login).await;
    session.connection.close(attempt, &QUIT).await;
    result
}

async fn examine(attempt: &Attempt<'_>, session: &mut Session, login: &Database) -> Result {
    let role = attempt.step(Code::L7Timeout, "no answer to the query", session.role()).await?;
    fail_on_refusal(attempt, galera::refusal(session, login)).await?;
    match role {
        Some(role) => judge_role(login, role),
        None if login.role.is_none() => Ok(ProbeResult::own(Code::L7Ok, "role is unknown")),
        None => Err(ProbeResult::own(Code::L7Response, "`read_only` is neither on nor off")),
    }
}

fn refused_certificate(error: &Error) -> ProbeResult {
    let failure = ProbeResult::new(Code::L6Response, crate::tls::describe(error).unwrap_or_default());
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty() =>
        {
            failure.with_remark("for a certificate that MySQL has generated, add verify_name = false")
        }
        _ => failure,
    }
}

fn capabilities(login: &Database) -> CapabilityFlags {
    let mut flags = CapabilityFlags::CLIENT_LONG_PASSWORD
        | CapabilityFlags::CLIENT_PROTOCOL_41
        | CapabilityFlags::CLIENT_SECURE_CONNECTION
        | CapabilityFlags::CLIENT_PLUGIN_AUTH;
    flags.set(CapabilityFlags::CLIENT_SSL, login.tls.is_some());
    flags.set(CapabilityFlags::CLIENT_CONNECT_WITH_DB, login.name.is_some());
    flags
}

struct Session {
    connection: Connection,
    /// The sequence number of the next packet.
    sequence: u8,
}

impl Session {
    async fn log_in(&mut self, greeting: &HandshakePacket<'_>, login: &Database) -> Result<()> {
        // The greeting has the server's default method. If the account has another one, the server asks for a switch.
        let method = greeting.auth_plugin().filter(|method| *method == AuthPlugin::CachingSha2Password);
        let method = method.unwrap_or(AuthPlugin::MysqlNativePassword);
        let (mut authentication, proof) = Authentication::start(&method, &greeting.nonce(), login)?;
        let user = login.user.as_deref().map(str::as_bytes);
        let database = login.name.as_deref().map(str::as_bytes);
        let response = HandshakeResponse::new(
            proof.data(),
            MIN_VERSION,
            user,
            database,
            Some(method),
            capabilities(login),
            None,
            MAX_PACKET,
        );
        self.send(&encode(&response)).await?;

        for _ in 0..MAX_LOGIN_PACKETS {
            let packet = self.receive().await?;
            let (next_state, response) = match &*packet {
                [OK, ..] => return Ok(()),
                [MORE_DATA, challenge @ ..] => authentication.answer(challenge.to_vec()).await?,
                [AUTH_SWITCH, ..] => {
                    let switch: AuthSwitchRequest<'_> = ParseBuf(&packet).parse(()).map_err(|_| invalid())?;
                    let started = Authentication::start(&switch.auth_plugin(), switch.plugin_data(), login);
                    if started.is_err() {
                        // Unlike an unfinished login, a wrong password does not count towards `max_connect_errors`.
                        self.send(&WRONG_PASSWORD).await?;
                    }
                    started?
                }
                _ => break,
            };
            authentication = next_state;
            if let Some(response) = response.data() {
                self.send(response).await?;
            }
        }
        Err(invalid())
    }

    /// Finishes the login without the monitor's account, which wrong passwords could lock. `announced` has the settings that the server
    /// already knows from the request for TLS.
    async fn abandon(mut self, attempt: &Attempt<'_>, greeting: &HandshakePacket<'_>, announced: Database) {
        let nobody =
            Database { user: Some("lvsd-needs-tls".into()), password: Some("none".into()), ..announced };
        if attempt.step(Code::L7Timeout, "no login", self.log_in(greeting, &nobody)).await.is_ok() {
            self.connection.close(attempt, &QUIT).await;
        }
    }

    /// Reads `read_only`, which needs no privilege, unlike the state of replication.
    async fn role(&mut self) -> Result<Option<DatabaseRole>> {
        let rows = self.query("SELECT @@global.read_only").await?;
        let [row] = rows.as_slice() else { return Err(invalid()) };
        // Since MariaDB 12, the value is a word.
        match ParseBuf(row).checked_eat_lenenc_str().ok_or_else(invalid)? {
            b"0" | b"OFF" => Ok(Some(DatabaseRole::Primary)),
            b"1" | b"ON" | b"NO_LOCK" | b"NO_LOCK_NO_ADMIN" => Ok(Some(DatabaseRole::Replica)),
            _ => Ok(None),
        }
    }

    /// Returns the rows of the result. [`MAX_RECEIVED`] bounds their size.
    async fn query(&mut self, statement: &str) -> Result<Vec<BytesMut>> {
        self.sequence = 0;
        self.send(&[&[Command::COM_QUERY as u8], statement.as_bytes()].concat()).await?;
        let mut rows = Vec::new();
        // A proxy can acknowledge a statement without a result.
        if self.receive().await?.first() == Some(&OK) {
            return Ok(rows);
        }
        // The descriptions of the columns precede the rows.
        while self.receive().await?.first() != Some(&EOF) {}
        loop {
            let row = self.receive().await?;
            if row.first() == Some(&EOF) {
                return Ok(rows);
            }
            rows.push(row);
        }
    }

    async fn send(&mut self, payload: &[u8]) -> Result<()> {
        let [low, middle, high, ..] = payload.len().to_le_bytes();
        let packet = [&[low, middle, high, self.sequence], payload].concat();
        self.sequence = self.sequence.wrapping_add(1);
        self.connection.send(&packet).await
    }

    /// Returns the payload of the next packet. An error packet fails the check.
    async fn receive(&mut self) -> Result<BytesMut> {
        let (sequence, payload) = self.connection.receive(take_packet).await?;
        self.sequence = sequence.wrapping_add(1);
        let format = match *payload {
            [ERROR, _, _, b'#', ..] => CapabilityFlags::CLIENT_PROTOCOL_41,
            // An error in place of the greeting has no SQL state.
            [ERROR, ..] => CapabilityFlags::empty(),
            _ => return Ok(payload),
        };
        let error: ErrPacket<'_> = ParseBuf(&payload).parse(format).map_err(|_| invalid())?;
        Err(ProbeResult::new(Code::L7Status, error.to_string()))
    }
}

fn take_packet(bytes: &mut BytesMut) -> Result<Option<(u8, BytesMut)>> {
    let [low, middle, high, sequence, ..] = **bytes else { return Ok(None) };
    let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
    if length > MAX_RECEIVED {
        return Err(invalid());
    }
    if bytes.len() < HEADER + length {
        return Ok(None);
    }
    bytes.advance(HEADER);
    Ok(Some((sequence, bytes.split_to(length))))
}

fn encode(packet: &impl MySerialize) -> Vec<u8> {
    let mut payload = Vec::new();
    packet.serialize(&mut payload);
    payload
}

fn invalid() -> ProbeResult {
    ProbeResult::own(Code::L7Response, "not an answer of MySQL")
}
