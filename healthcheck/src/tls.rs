//! Shared by all TLS clients in lvsd: verifies server certificates, and explains failed handshakes.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use rustls::AlertDescription as Alert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The cryptography of all TLS in lvsd: ring, which also signs the messages of the cluster. It has no post-quantum key exchange.
#[must_use]
#[expect(
    deprecated,
    reason = "aws-lc-rs would be a second library for cryptography, with much more C to compile for each target"
)]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// A TLS client configuration that accepts the certificates in `trusted`, and certificates issued by the authorities among them.
pub fn client(trusted: RootCertStore) -> Result<ClientConfig, Error> {
    client_with(Arc::new(Verifier::new(trusted)))
}

/// A TLS client configuration with a custom certificate verifier.
pub(crate) fn client_with(verifier: Arc<dyn ServerCertVerifier>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    let builder = builder.with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// The usual reason why a server ends a handshake. OpenSSL also accepts RSA key exchange, DHE and CBC, and the curve P-521, which ring lacks.
pub(crate) const TOO_OLD: &str = "it may have only old ciphers or a P-521 key: lvsd needs TLS 1.2 or later with ECDHE, and GCM or ChaCha20";

/// The certificates that this machine trusts. There may be none.
#[must_use]
pub fn system_store() -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    store
}

/// Accepts a certificate if it or its authority is trusted, and if its name and validity period are right, as OpenSSL and curl do. rustls
/// alone refuses a certificate that is itself trusted, unless it is marked as a server certificate.
#[derive(Debug)]
pub struct Verifier {
    trusted: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
    verifies_name: bool,
}

impl Verifier {
    /// Creates a verifier that trusts these certificates and the authorities among them.
    #[must_use]
    pub fn new(trusted: RootCertStore) -> Self {
        Self { trusted, algorithms: provider().signature_verification_algorithms, verifies_name: true }
    }

    /// Creates a verifier that ignores the names in certificates, like `sslmode=verify-ca` of PostgreSQL's clients.
    pub(crate) fn for_any_name(trusted: RootCertStore) -> Self {
        Self { verifies_name: false, ..Self::new(trusted) }
    }

    fn verify_name(&self, certificate: &ParsedCertificate<'_>, name: &ServerName<'_>) -> Result<(), Error> {
        if self.verifies_name { verify_server_name(certificate, name) } else { Ok(()) }
    }

    /// Whether the certificate is itself in the trust store, and valid for `name`. A CA certificate with name constraints does not count,
    /// as it is not meant for a server.
    fn trusts(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<bool, Error> {
        let mut own = RootCertStore::empty();
        own.add(certificate.clone().into_owned())?;
        if !own.roots.iter().all(|root| root.name_constraints.is_none() && self.trusted.roots.contains(root))
        {
            return Ok(false);
        }
        let is_named = || own.roots.iter().all(|root| has_common_name(&root.subject, &name.to_str()));
        match self.verify_name(&ParsedCertificate::try_from(certificate)?, name) {
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented, ..
            })) if presented.is_empty() && is_named() => Ok(true),
            valid => valid.map(|()| true),
        }
    }
}

/// Whether a DER-encoded subject has this common name. As in OpenSSL, the common name counts only without a `subjectAltName`.
fn has_common_name(subject: &[u8], name: &str) -> bool {
    /// The DER encoding of the object identifier 2.5.4.3, a certificate's common name. The type, the length and the bytes of the name
    /// follow.
    const COMMON_NAME: [u8; 5] = [6, 3, 0x55, 4, 3];
    subject.windows(COMMON_NAME.len() + 2 + name.len()).any(|window| {
        let (kind, value) = window.split_at(COMMON_NAME.len());
        kind == COMMON_NAME
            && value.get(1).copied().map(usize::from) == Some(name.len())
            && value.get(2..).is_some_and(|value| value.eq_ignore_ascii_case(name.as_bytes()))
    })
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.trusted, chain, now, algorithms) {
            // Accept a certificate that is itself trusted. webpki verifies the validity period before it looks at the issuer or the CA
            // flag.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if self.trusts(certificate, name)? => {}
            result => {
                result?;
                self.verify_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Describes a failed TLS handshake, if that is the cause of an error.
#[must_use]
pub fn describe(error: &(dyn StdError + 'static)) -> Option<String> {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let mut errors = causes.filter_map(|mut cause| {
        // `io::Error::source` skips the wrapped error, so unwrap it with `get_ref`. I/O errors can be nested.
        while let Some(inner) = cause.downcast_ref().and_then(io::Error::get_ref) {
            cause = inner;
        }
        cause.downcast_ref()
    });
    errors.next().map(|error| match error {
        Error::InvalidCertificate(error) => describe_certificate_error(error),
        Error::InvalidMessage(_) => "peer does not speak TLS".to_owned(),
        Error::AlertReceived(
            alert @ (Alert::HandshakeFailure | Alert::InsufficientSecurity | Alert::ProtocolVersion),
        ) => {
            format!("peer sent the alert {alert:?}; {TOO_OLD}")
        }
        Error::AlertReceived(alert) => format!("peer sent the alert {alert:?}"),
        Error::PeerIncompatible(why) => format!("peer is incompatible: {why:?}; {TOO_OLD}"),
        other => other.to_string(),
    })
}

fn describe_certificate_error(error: &CertificateError) -> String {
    use CertificateError as Invalid;
    let text = match error {
        Invalid::ExpiredContext { time, not_after } => {
            return format!("certificate expired {} ago", time_between(*not_after, *time));
        }
        Invalid::NotValidYetContext { time, not_before } => {
            return format!("certificate becomes valid in {}", time_between(*time, *not_before));
        }
        Invalid::NotValidForNameContext { expected, presented } => {
            let expected = expected.to_str();
            let names = presented.iter().map(|name| plain_name(name));
            return match names.collect::<Vec<_>>().join(", ").as_str() {
                "" => format!("certificate has no subjectAltName; it must contain {expected}"),
                names => format!("certificate is for {names}, not {expected}"),
            };
        }
        Invalid::UnknownIssuer => "unknown authority",
        Invalid::BadSignature => {
            "certificate is not signed with the key of the trusted authority of this name"
        }
        Invalid::BadEncoding => "certificate is damaged",
        Invalid::InvalidPurpose | Invalid::InvalidPurposeContext { .. } => {
            "certificate is not for servers (extendedKeyUsage)"
        }
        Invalid::UnsupportedSignatureAlgorithmContext { .. }
        | Invalid::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "certificate has an obsolete or unknown signature algorithm, such as SHA-1"
        }
        // rustls has no variants for these webpki errors, so they are matched by name.
        Invalid::Other(other) => match other.to_string().as_str() {
            "CaUsedAsEndEntity" => "self-signed certificate; add it to the trusted ones",
            "EndEntityUsedAsCa" => {
                "certificate was issued by one that is not of an authority (basicConstraints)"
            }
            "UnsupportedCertVersion" => {
                "certificate has no extensions; create it again with a subjectAltName"
            }
            other => return format!("certificate is not valid: {other}"),
        },
        other => return format!("certificate is not valid: {other}"),
    };
    text.to_owned()
}

/// Extracts the name from `DnsName("www.example")`, the format of rustls.
fn plain_name(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(name).trim_matches('"')
}

/// Formats a time span in its largest unit.
fn time_between(from: UnixTime, to: UnixTime) -> String {
    let seconds = to.as_secs().saturating_sub(from.as_secs());
    let units = [(86400, "day"), (3600, "hour"), (60, "minute"), (1, "second")];
    let (length, unit) = units.into_iter().find(|&(length, _)| seconds >= length).unwrap_or((1, "second"));
    match seconds / length {
        1 => format!("1 {unit}"),
        count => format!("{count} {unit}s"),
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    /// Created with `openssl x509 -req -signkey`.
    const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBKTCBzwIUBQgD5hCm4tWPRbTXh2YWEnt4IL8wCgYIKoZIzj0EAwIwFjEUMBIG\n\
A1UEAwwLd3d3LmV4YW1wbGUwIBcNMjYxMjIyMTc0NjAwWhgPMjEyNjExMjgxNzQ2\n\
MDBaMBYxFDASBgNVBAMMC3d3dy5leGFtcGxlMFkwEwYHKoZIzj0CAQYIKoZIzj0D\n\
AQcDQgAE11Z4W5d/V0yx2y3SqOl5lKxtUvoh4g2QwtLsocWN+wQcqTclIO7Skud/\n\
UKt+MUfWDYheRTeIxSWIq2dic10FFTAKBggqhkjOPQQDAgNJADBGAiEAhyMZ+Dvf\n\
fBAscf8ra5eTd1dlzqy2otrETYErpOzMv18CIQDRhHy/o7npES0ZBRcxWcLUKU57\n\
Tt59U4spHr5nxrShVA==\n\
-----END CERTIFICATE-----\n";

    #[test]
    fn a_certificate_without_extensions_has_a_description() {
        let certificate = CertificateDer::from_pem_slice(VERSION_1.as_bytes()).unwrap();
        let mut trusted = RootCertStore::empty();
        trusted.add(certificate.clone()).unwrap();
        let name = ServerName::try_from("www.example").unwrap();
        let result =
            Verifier::new(trusted).verify_server_cert(&certificate, &[], &name, &[], UnixTime::now());
        assert_eq!(
            describe(&result.unwrap_err()).as_deref(),
            Some("certificate has no extensions; create it again with a subjectAltName")
        );
    }

    #[test]
    fn a_handshake_is_described_wherever_its_error_is() {
        let error = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let cases: [Box<dyn StdError>; 4] = [
            Box::new(error()),
            Box::new(io::Error::other(error())),
            Box::new(io::Error::other(io::Error::other(error()))),
            Box::new(io::Error::other("something else")),
        ];
        let described = cases.map(|error| describe(error.as_ref()).unwrap_or_default());
        assert_eq!(described, ["unknown authority", "unknown authority", "unknown authority", ""]);
    }

    #[test]
    fn a_common_name_must_be_equal() {
        let subject = b"\x31\x0d\x30\x0b\x06\x03\x55\x04\x03\x0c\x04Host";
        for (name, expected) in
            [("host", true), ("hos", false), ("ost", false), ("hosts", false), ("", false)]
        {
            assert_eq!(has_common_name(subject, name), expected, "{name}");
        }
    }
}
