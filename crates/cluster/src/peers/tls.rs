//! TLS 1.3 between two nodes, with raw public keys (RFC 7250). A [`Verifier`] says which key the other end must have.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime, alg_id};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::public_key_to_spki;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::trust::{KeyHash, NodeKey, PublicKey, Trust};

pub(super) type Stream = TlsStream<TcpStream>;

pub(super) async fn connect(key: &NodeKey, verifier: Verifier, stream: TcpStream) -> io::Result<Box<Stream>> {
    let resolver = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&key.tls));
    let mut config = ClientConfig::builder_with_provider(healthcheck::tls::provider().into())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(resolver));
    config.resumption = Resumption::disabled();
    let name = ServerName::from(stream.peer_addr()?.ip());
    let encrypted = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    Ok(Box::new(encrypted.into()))
}

pub(super) async fn accept(key: &NodeKey, verifier: Verifier, stream: TcpStream) -> io::Result<Box<Stream>> {
    let resolver = AlwaysResolvesServerRawPublicKeys::new(Arc::clone(&key.tls));
    let mut config = ServerConfig::builder_with_provider(healthcheck::tls::provider().into())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(resolver));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    let encrypted = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    Ok(Box::new(encrypted.into()))
}

/// The Ed25519 key in a `SubjectPublicKeyInfo`.
pub(super) fn parse_key(presented: &[u8]) -> Option<[u8; 32]> {
    presented
        .last_chunk()
        .copied()
        .filter(|key| public_key_to_spki(&alg_id::ED25519, key).as_ref() == presented)
}

#[derive(Debug)]
pub(super) enum Verifier {
    /// Accepts the pinned key of one node, and no key if that node has no pin.
    Pinned(Option<PublicKey>),
    Hash(KeyHash),
    /// Only for a machine that joins, which must then present a token.
    Any,
}

impl Verifier {
    pub(super) fn of(trust: &Trust, node: &str) -> Self {
        Self::Pinned(trust.pin(node).map(|pin| pin.key))
    }

    fn verify_key(&self, presented: &[u8]) -> Result<(), Error> {
        let is_accepted = |key| match self {
            Self::Pinned(pinned) => *pinned == Some(PublicKey(key)),
            Self::Hash(hash) => *hash == KeyHash::of(key),
            Self::Any => true,
        };
        if parse_key(presented).is_some_and(is_accepted) {
            Ok(())
        } else {
            // The other end gets the alert `AccessDenied`.
            Err(CertificateError::ApplicationVerificationFailure.into())
        }
    }
}

/// The methods that both verifier traits of rustls have.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = healthcheck::tls::provider().signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Verifier {
    signature_methods!();

    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_key(key).map(|()| ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Verifier {
    signature_methods!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_key(key).map(|()| ClientCertVerified::assertion())
    }
}
