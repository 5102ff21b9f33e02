//! Completes a TLS handshake, and describes why it failed.

mod verifiers;

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{ServerName, pem};
use rustls::{ClientConfig, ProtocolVersion, RootCertStore};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use self::verifiers::{DeferredVerifier, NoVerification};
use super::{Attempt, ProbeResult, Result, in_background};
use crate::tls::Verifier;
use crate::{Code, Tls, Trust, dialer, tls};

pub(super) async fn check(attempt: &Attempt<'_>, tls: &Tls, tls_configs: &TlsConfigs) -> Result {
    let connection = attempt.connect_to_send().await?;
    let stream = handshake(attempt, tls, tls_configs, connection).await?;
    let (_, session) = stream.get_ref();
    let version = match session.protocol_version() {
        Some(ProtocolVersion::TLSv1_2) => "TLS 1.2",
        Some(ProtocolVersion::TLSv1_3) => "TLS 1.3",
        _ => "TLS",
    };
    close_later(stream, attempt.close_deadline());
    Ok(ProbeResult::new(Code::L6Ok, version))
}

/// Establishes TLS on a connection.
pub(super) async fn handshake(
    attempt: &Attempt<'_>,
    tls: &Tls,
    tls_configs: &TlsConfigs,
    connection: TcpStream,
) -> Result<TlsStream<TcpStream>> {
    let client = tls_configs.get(attempt, &tls.trust).await?;
    handshake_with_alpn(attempt, tls, client, connection, Vec::new()).await
}

/// Establishes TLS, and offers these application protocols (RFC 7301).
pub(super) async fn handshake_with_alpn(
    attempt: &Attempt<'_>,
    tls: &Tls,
    client: TlsClient,
    connection: TcpStream,
    protocols: Vec<Vec<u8>>,
) -> Result<TlsStream<TcpStream>> {
    let failed = |reason: String| ProbeResult::new(Code::L6Response, reason);
    let name = match &tls.server_name {
        Some(name) => ServerName::try_from(name.clone())
            .map_err(|_| failed(format!("cannot ask for the server name {name}")))?,
        None => attempt.address.ip().into(),
    };
    attempt
        .step(Code::L6Timeout, "no TLS handshake", async {
            // Nagle's algorithm would hold the request back until the server acknowledges the end of the handshake.
            connection
                .set_nodelay(true)
                .map_err(|error| ProbeResult::io_error(Code::L4Connection, &error))?;
            let stream =
                TlsConnector::from(client.config).with_alpn(protocols).connect(name, connection).await;
            stream.map_err(|error| failed(describe(&error)))
        })
        .await
}

/// Sends `close_notify`, on which servers close the connection at once, and closes the socket in the background.
pub(super) fn close_later(stream: TlsStream<TcpStream>, deadline: Instant) {
    let (connection, mut session) = stream.into_inner();
    session.send_close_notify();
    let mut alert = Vec::new();
    if session.write_tls(&mut alert).is_ok() {
        // If the send buffer has no room for the alert, the server only sees the TCP connection end.
        let _ = connection.try_write(&alert);
    }
    dialer::close_later(connection, deadline);
}

fn describe(error: &io::Error) -> String {
    match tls::describe(error) {
        Some(reason) => reason,
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            format!("closed during the handshake; {}", tls::TOO_OLD)
        }
        None => dialer::describe(error),
    }
}

/// The TLS configuration for each set of trusted certificate authorities, created when it is first needed.
#[derive(Debug, Default)]
pub(super) struct TlsConfigs {
    configs: Mutex<HashMap<Trust, Arc<OnceCell<TlsClient>>>>,
}

impl TlsConfigs {
    /// Returns the TLS client configuration, or why it cannot be created. After an error, the next call tries again.
    pub(super) async fn get(&self, attempt: &Attempt<'_>, trust: &Trust) -> Result<TlsClient> {
        let cell = {
            let mut configs = self.configs.lock().unwrap_or_else(PoisonError::into_inner);
            match configs.get(trust) {
                Some(cell) => Arc::clone(cell),
                None => Arc::clone(configs.entry(trust.clone()).or_default()),
            }
        };
        let client = cell.get_or_try_init(|| async {
            let trust = trust.clone();
            // Loading CA certificates reads files, which must not block the other checks.
            let client = in_background(move || TlsClient::new(&trust)).await?;
            client.map_err(|reason| ProbeResult::new(Code::L6Response, reason))
        });
        attempt.step(Code::L6Timeout, "no TLS handshake", client).await.cloned()
    }
}

/// A client configuration and its verifier, which rustls does not return.
#[derive(Clone, Debug)]
pub(super) struct TlsClient {
    config: Arc<ClientConfig>,
    verifier: Arc<dyn ServerCertVerifier>,
}

impl TlsClient {
    fn new(trust: &Trust) -> Result<Self, String> {
        let verifier: Arc<dyn ServerCertVerifier> = match trust {
            Trust::Anybody => Arc::new(NoVerification),
            Trust::System => Arc::new(Verifier::new(system_authorities()?)),
            Trust::Authorities(path) => Arc::new(Verifier::new(read_authorities(path)?)),
            Trust::AnyNameFrom(path) => Arc::new(Verifier::for_any_name(read_authorities(path)?)),
        };
        let mut config = tls::client_with(Arc::clone(&verifier)).map_err(|error| error.to_string())?;
        // In a resumed session the server sends no certificate, so a realserver could pass on another realserver's certificate.
        config.resumption = Resumption::disabled();
        Ok(Self { config: Arc::new(config), verifier })
    }

    /// Lets this client finish a handshake with any server. The caller must ask the result for a refusal before it sends a secret.
    #[must_use]
    pub(super) fn defer_verdict(&mut self) -> Arc<DeferredVerifier> {
        let deferred = Arc::new(DeferredVerifier::new(Arc::clone(&self.verifier)));
        Arc::make_mut(&mut self.config).dangerous().set_certificate_verifier(deferred.clone());
        deferred
    }
}

fn system_authorities() -> Result<RootCertStore, String> {
    let remedy = "; install the package ca-certificates, or set `ca` in the monitor";
    not_empty(tls::system_store(), "this machine's store").map_err(|cause| cause + remedy)
}

fn read_authorities(path: &Path) -> Result<RootCertStore, String> {
    let source = path.display().to_string();
    let certificates = crate::pem::read_certificates(path);
    let certificates = certificates.map_err(|error| match error {
        pem::Error::Io(error) => format!("cannot read {source}: {}", dialer::describe(&error)),
        // The parser's error can quote a private key in the same file.
        _ => format!("{source} is damaged; copy the file again, with its line breaks"),
    })?;
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    not_empty(store, &source)
}

fn not_empty(store: RootCertStore, source: &str) -> Result<RootCertStore, String> {
    if store.is_empty() { Err(format!("no certificate in {source}")) } else { Ok(store) }
}
