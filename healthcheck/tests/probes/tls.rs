//! TLS handshakes and certificates.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use healthcheck::{Check, Code, Prober, Tls, Trust};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair,
};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tempfile::NamedTempFile;
use tokio_rustls::TlsAcceptor;

use crate::server::Step::{Bytes, Drip, Flood, Hang, Read, Reset, Write};
use crate::server::{Script, accept, run_script, serve};
use crate::{LONG, closed_port, monitor};

const DAY: Duration = Duration::from_hours(24);

/// A certificate authority, and a file with its certificate.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    file: NamedTempFile,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), params.self_signed(&key).unwrap().pem()).unwrap();
        Self { issuer: Issuer::new(params, key), file }
    }

    pub(crate) fn trust(&self) -> Trust {
        Trust::Authorities(self.file.path().to_owned())
    }

    /// Starts a server with a certificate for a name that is valid between two dates.
    async fn serve_dated(
        &self,
        name: &str,
        from: SystemTime,
        until: SystemTime,
        script: Script,
    ) -> SocketAddr {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_before = from.into();
        params.not_after = until.into();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        serve_with(certificate.der().clone(), &key, script).await
    }

    /// Starts a server with a valid certificate.
    pub(crate) async fn serve(&self, name: &str, script: Script) -> SocketAddr {
        let now = SystemTime::now();
        self.serve_dated(name, now - DAY, now + DAY, script).await
    }
}

async fn serve_with(certificate: CertificateDer<'static>, key: &KeyPair, script: Script) -> SocketAddr {
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(healthcheck::tls::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key.into())
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    accept("127.0.0.1:0", move |connection| {
        let acceptor = acceptor.clone();
        async move {
            if let Ok(mut connection) = acceptor.accept(connection).await {
                run_script(&mut connection, script).await;
            }
        }
    })
    .await
}

fn tls(server_name: Option<&str>, trust: Trust) -> Check {
    Check::Tls(Tls { server_name: server_name.map(str::to_owned), trust })
}

#[tokio::test]
async fn certificates_are_verified_according_to_trust() {
    let ours = Authority::new("ours");
    let now = SystemTime::now();
    let good = ours.serve("www.example", &[Read]).await;
    let address = ours.serve("127.0.0.1", &[Read]).await;
    let expired = ours.serve_dated("www.example", now - 9 * DAY, now - 3 * DAY, &[Read]).await;
    let early = ours.serve_dated("www.example", now + DAY + DAY / 2, now + 3 * DAY, &[Read]).await;
    let forged = Authority::new("ours").serve("www.example", &[Read]).await;
    let theirs = Authority::new("theirs").serve("www.example", &[Read]).await;
    let www = Some("www.example");
    let any_name = || Trust::AnyNameFrom(ours.file.path().to_owned());

    // (name, target, server name, trust, code, detail)
    let cases = [
        ("good", good, www, ours.trust(), Code::L6Ok, "TLS 1.3"),
        ("good for the address", address, None, ours.trust(), Code::L6Ok, "TLS 1.3"),
        ("expired", expired, www, ours.trust(), Code::L6Response, "certificate expired 3 days ago"),
        ("too early", early, www, ours.trust(), Code::L6Response, "certificate becomes valid in 1 day"),
        (
            "another name",
            good,
            Some("other.example"),
            ours.trust(),
            Code::L6Response,
            "certificate is for www.example, not other.example",
        ),
        (
            "not for the address",
            good,
            None,
            ours.trust(),
            Code::L6Response,
            "certificate is for www.example, not 127.0.0.1",
        ),
        ("another authority", theirs, www, ours.trust(), Code::L6Response, "unknown authority"),
        (
            "another authority of the same name",
            forged,
            www,
            ours.trust(),
            Code::L6Response,
            "certificate is not signed with the key of the trusted authority of this name",
        ),
        ("any name", good, None, any_name(), Code::L6Ok, "TLS 1.3"),
        ("any name, expired", expired, None, any_name(), Code::L6Response, "certificate expired 3 days ago"),
        ("any name, another authority", theirs, None, any_name(), Code::L6Response, "unknown authority"),
        ("another authority, nobody cares", theirs, www, Trust::Anybody, Code::L6Ok, "TLS 1.3"),
        ("expired, nobody cares", expired, www, Trust::Anybody, Code::L6Ok, "TLS 1.3"),
        ("another name, nobody cares", good, None, Trust::Anybody, Code::L6Ok, "TLS 1.3"),
        (
            "not a name",
            good,
            Some("www example"),
            ours.trust(),
            Code::L6Response,
            "cannot ask for the server name www example",
        ),
        (
            "no file",
            good,
            www,
            Trust::Authorities("/nowhere/ca.pem".into()),
            Code::L6Response,
            "cannot read /nowhere/ca.pem: no such file or directory",
        ),
        (
            "no certificate in the file",
            good,
            www,
            Trust::Authorities("/dev/null".into()),
            Code::L6Response,
            "no certificate in /dev/null",
        ),
    ];
    // All share a prober, as in the daemon: no check may use the configuration of another.
    let prober = Prober::new(8);
    for (name, target, server_name, trust, code, detail) in cases {
        for round in ["first", "again"] {
            let monitor = monitor(tls(server_name, trust.clone()), LONG);
            let outcome = crate::probe_with(&prober, target, &monitor).await;
            assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}, {round}");
        }
    }
}

#[tokio::test]
async fn a_certificate_that_is_itself_trusted_needs_no_authority() {
    type Change = fn(&mut CertificateParams);
    const UNCHANGED: Change = |_| {};
    const OF_SERVER: Change = |params| params.is_ca = IsCa::ExplicitNoCa;
    const EXPIRED: Change = |params| params.not_after = (SystemTime::now() - 3 * DAY).into();
    const OF_CLIENT: Change = |params| {
        OF_SERVER(params);
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    };
    let www = "www.example";
    let issuer = Authority::new("unknown").issuer;
    let no_name = "certificate has no subjectAltName; it must contain www.example";
    let other = "certificate is for other.example, not www.example";
    let of_client = "certificate is not for servers (extendedKeyUsage)";
    // (name, subjectAltName, common name, change, issuer, detail)
    let cases = [
        ("self-signed", Some(www), "x", UNCHANGED, None, "TLS 1.3"),
        ("self-signed, of a server", Some(www), "x", OF_SERVER, None, "TLS 1.3"),
        ("issued by an unknown authority", Some(www), "x", OF_SERVER, Some(&issuer), "TLS 1.3"),
        ("only a common name", None, "WWW.example", UNCHANGED, None, "TLS 1.3"),
        ("another common name", None, "other.example", UNCHANGED, None, no_name),
        ("another name", Some("other.example"), www, UNCHANGED, None, other),
        ("expired", Some(www), "x", EXPIRED, None, "certificate expired 3 days ago"),
        ("for clients", Some(www), "x", OF_CLIENT, None, of_client),
    ];
    for (name, alternative, common_name, change, issuer, detail) in cases {
        let mut params =
            CertificateParams::new(alternative.map(str::to_owned).into_iter().collect::<Vec<_>>()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        // Like `openssl req -x509`.
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = match issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => params.self_signed(&key),
        };
        let certificate = certificate.unwrap();
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), certificate.pem()).unwrap();
        let target = serve_with(certificate.der().clone(), &key, &[Read]).await;
        let trusted = Trust::Authorities(file.path().to_owned());
        let outcome = crate::probe(target, &monitor(tls(Some("www.example"), trusted), LONG)).await;
        assert_eq!(outcome.detail, detail, "{name}");
    }
}

#[tokio::test]
async fn a_self_signed_certificate_must_be_trusted() {
    let ours = Authority::new("ours");
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["www.example".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).unwrap();
    let target = serve_with(certificate.der().clone(), &key, &[Read]).await;
    let outcome = crate::check(target, tls(Some("www.example"), ours.trust()), Code::L6Response).await;
    assert_eq!(outcome.detail, "self-signed certificate; add it to the trusted ones");
}

#[tokio::test]
async fn a_new_authority_is_not_trusted_by_the_system() {
    let target = Authority::new("new").serve("www.example", &[Read]).await;
    let check = tls(Some("www.example"), Trust::System);
    let outcome = crate::check(target, check, Code::L6Response).await;
    // The second if no authorities are installed.
    let reasons = [
        "unknown authority",
        "no certificate in this machine's store; install the package ca-certificates, or set `ca` in the monitor",
    ];
    assert_eq!(outcome.code, Code::L6Response);
    assert!(reasons.contains(&outcome.detail.as_str()), "{}", outcome.detail);
}

#[tokio::test]
async fn a_missing_file_of_authorities_is_read_again_later() {
    let ours = Authority::new("ours");
    let target = ours.serve("www.example", &[Read]).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ca.pem");
    let prober = Prober::new(8);
    let monitor = monitor(tls(Some("www.example"), Trust::Authorities(path.clone())), LONG);

    assert_eq!(crate::probe_with(&prober, target, &monitor).await.code, Code::L6Response);
    std::fs::copy(ours.file.path(), path).unwrap();
    assert_eq!(crate::probe_with(&prober, target, &monitor).await.code, Code::L6Ok);
}

#[tokio::test]
async fn a_failed_handshake_has_a_description() {
    let too_old = |what| {
        format!(
            "{what}; it may have only old ciphers or a P-521 key: lvsd needs TLS 1.2 or later with ECDHE, and GCM or ChaCha20"
        )
    };
    // (name, script, code, detail)
    let cases: [(_, Script, _, &str); 10] = [
        (
            "HTTP",
            &[Read, Write("HTTP/1.1 400 Bad Request\r\n\r\n")],
            Code::L6Response,
            "peer does not speak TLS",
        ),
        ("SMTP", &[Write("220 mail.example\r\n"), Read], Code::L6Response, "peer does not speak TLS"),
        ("flood", &[Flood("garbage")], Code::L6Response, "peer does not speak TLS"),
        (
            "alert",
            &[Read, Bytes(&[21, 3, 3, 0, 2, 2, 40])],
            Code::L6Response,
            &too_old("peer sent the alert HandshakeFailure"),
        ),
        (
            "old version",
            &[Read, Bytes(&[21, 3, 1, 0, 2, 2, 70])],
            Code::L6Response,
            &too_old("peer sent the alert ProtocolVersion"),
        ),
        ("closed", &[Read], Code::L6Response, &too_old("closed during the handshake")),
        ("reset", &[Read, Reset], Code::L6Response, "connection reset by peer"),
        ("no data", &[Hang], Code::L6Timeout, "no TLS handshake within 700ms"),
        ("no data after the client's hello", &[Read, Hang], Code::L6Timeout, "no TLS handshake within 700ms"),
        ("drip", &[Drip("\u{16}\u{3}\u{3}\u{20}\u{0}")], Code::L6Timeout, "no TLS handshake within 700ms"),
    ];
    for (name, script, code, detail) in cases {
        let outcome = crate::check(serve(script).await, tls(None, Trust::Anybody), code).await;
        assert_eq!((outcome.code, outcome.detail.as_str()), (code, detail), "{name}");
    }
    let refused = crate::check(closed_port(), tls(None, Trust::Anybody), Code::L4Connection).await;
    assert_eq!(refused.code, Code::L4Connection);
}
