//! Valid and invalid certificates.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const DAY: Duration = Duration::from_hours(24);

/// The host name that the monitors expect.
pub(crate) const NAME: &str = "www.example";

/// A certificate authority.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
}

impl Authority {
    /// Creates an authority and writes its certificate to this directory.
    pub(crate) fn new(name: &str, directory: &Path) -> (Self, PathBuf) {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let file = directory.join(name).with_extension("pem");
        let certificate = params.self_signed(&key).unwrap();
        fs::write(&file, certificate.pem()).unwrap();
        (Self { issuer: Issuer::new(params, key), certificate: certificate.der().clone() }, file)
    }

    /// Returns the configuration of a client that trusts only this authority.
    pub(crate) fn client(&self) -> TlsConnector {
        let mut store = RootCertStore::empty();
        store.add(self.certificate.clone()).unwrap();
        TlsConnector::from(Arc::new(healthcheck::tls::client(store).unwrap()))
    }

    /// Returns the configuration of a server with a valid certificate for this name.
    pub(crate) fn server(&self, name: &str) -> TlsAcceptor {
        let now = SystemTime::now();
        self.server_between(name, now - DAY, now + DAY)
    }

    /// Returns the configuration of a server with an expired certificate.
    pub(crate) fn expired_server(&self, name: &str) -> TlsAcceptor {
        let now = SystemTime::now();
        self.server_between(name, now - 9 * DAY, now - 3 * DAY)
    }

    fn server_between(&self, name: &str, from: SystemTime, until: SystemTime) -> TlsAcceptor {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        (params.not_before, params.not_after) = (from.into(), until.into());
        let key = KeyPair::generate().unwrap();
        server_with(&params.signed_by(&key, &self.issuer).unwrap(), &key)
    }
}

/// Returns the configuration of a server with a certificate as `openssl req -x509` creates it, and the certificate.
pub(crate) fn self_signed_server(name: &str) -> (TlsAcceptor, String) {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    (server_with(&certificate, &key), certificate.pem())
}

fn server_with(certificate: &Certificate, key: &KeyPair) -> TlsAcceptor {
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(healthcheck::tls::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}
