//! The server that sends an answer over TCP, TLS or UDP.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::{future, io};

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_rustls::TlsAcceptor;

use super::script::Script;

/// How the answer reaches the check.
#[derive(Clone, Copy)]
pub(super) enum Transport {
    Tcp,
    /// Over TCP together with the end of the connection, and without markers. The check `idle` would wait a second between its reads.
    AtOnce,
    /// Inside TLS, which begins after the server's `greeting` and a `request` of so many bytes.
    Tls {
        greeting: &'static [u8],
        request: usize,
    },
    /// As the certificate in a TLS handshake.
    Certificate,
    Udp,
    /// In a datagram, after the identifier of the query.
    Dns,
    /// Over TCP after its length and the identifier, when a truncated datagram has made the check ask again.
    DnsOverTcp,
}

/// The flags of a DNS response with the bit `TC`, and no records.
const TRUNCATED: [u8; 10] = [0x82, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// The server's own certificate and key.
static IDENTITY: LazyLock<(CertificateDer<'static>, Arc<dyn SigningKey>)> = LazyLock::new(|| {
    let generated = rcgen::generate_simple_self_signed(["www.example".to_owned()]).expect("a certificate");
    let key = PrivatePkcs8KeyDer::from(generated.signing_key.serialize_der());
    let key = healthcheck::tls::provider().key_provider.load_private_key(key.into()).expect("a usable key");
    (generated.cert.der().clone(), key)
});

/// The file with the authority that has signed the seeds with certificates.
pub(super) fn authority() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/answers/authority.pem")
}

/// A port for both TCP and UDP.
pub(super) struct Server {
    listener: TcpListener,
    socket: UdpSocket,
}

impl Server {
    pub(super) async fn bind() -> Self {
        loop {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
            let address = listener.local_addr().expect("an address");
            if let Ok(socket) = UdpSocket::bind(address).await {
                return Self { listener, socket };
            }
        }
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("an address")
    }

    /// Answers each connection or datagram. An error only means that the check has had enough.
    pub(super) async fn serve(&self, transport: Transport, script: Script<'_>) -> Infallible {
        let _ = match transport {
            Transport::Udp => self.answer_datagram(0, script.answer).await,
            Transport::Dns => self.answer_datagram(2, script.answer).await,
            Transport::DnsOverTcp => self.answer_datagram(2, &TRUNCATED).await,
            _ => Ok(()),
        };
        loop {
            let (connection, _) = self.listener.accept().await.expect("a connection");
            let _ = converse(connection, transport, script).await;
        }
    }

    /// Answers with the first `echoed` bytes of the request, and `answer`.
    async fn answer_datagram(&self, echoed: usize, answer: &[u8]) -> io::Result<()> {
        let mut start = vec![0; echoed];
        let (_, client) = self.socket.recv_from(&mut start).await?;
        self.socket.send_to(&[&start, answer].concat(), client).await.map(drop)
    }
}

async fn converse(mut connection: TcpStream, transport: Transport, script: Script<'_>) -> io::Result<()> {
    connection.set_nodelay(true)?;
    // Otherwise connections in `TIME_WAIT` would use up the ports.
    connection.set_zero_linger()?;
    match transport {
        Transport::Tcp => return script.play(connection).await,
        Transport::Tls { greeting, request } => {
            connection.write_all(greeting).await?;
            connection.read_exact(&mut vec![0; request]).await?;
            let stream = acceptor(IDENTITY.0.clone()).accept(connection).await?;
            return script.play(stream).await;
        }
        Transport::Certificate => {
            let stream = acceptor(script.answer.to_vec().into()).accept(connection).await?;
            return Script::new(b"").play(stream).await;
        }
        Transport::AtOnce => connection.write_all(script.answer).await?,
        Transport::Udp | Transport::Dns | Transport::DnsOverTcp => {
            let _length = connection.read_u16().await?;
            let identifier = connection.read_u16().await?.to_be_bytes();
            let (length, rest) = script.answer.split_at_checked(2).unwrap_or_default();
            connection.write_all(&[length, &identifier, rest].concat()).await?;
        }
    }
    connection.shutdown().await?;
    future::pending().await
}

/// A TLS server that shows this certificate, whether or not it belongs to the server's key.
fn acceptor(certificate: CertificateDer<'static>) -> TlsAcceptor {
    let identity = CertifiedKey::new(vec![certificate], Arc::clone(&IDENTITY.1));
    let config = ServerConfig::builder_with_provider(Arc::new(healthcheck::tls::provider()))
        .with_safe_default_protocol_versions()
        .expect("a version of TLS")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    TlsAcceptor::from(Arc::new(config))
}
