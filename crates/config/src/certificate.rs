//! The certificate of the status page.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::files::{MAX_BYTES, read_limited};

/// PEM files with a certificate chain and its private key, which can be the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// Why the certificate of the status page cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("cannot read {0}: {1}")]
    Unreadable(PathBuf, io::Error),
    #[error("{0} is damaged: {1}")]
    Damaged(PathBuf, pem::Error),
    #[error("{0} has no certificate")]
    NoCertificate(PathBuf),
    #[error("{0} has no private key")]
    NoKey(PathBuf),
    #[error("the key in {key} does not fit the certificate in {certificate}: {cause}")]
    Mismatch { key: PathBuf, certificate: PathBuf, cause: rustls::Error },
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl CertificateFiles {
    /// Loads the PEM files into a TLS server configuration. Fails if the private key does not match the certificate.
    pub fn read(&self) -> Result<ServerConfig, CertificateError> {
        use CertificateError::{Damaged, Mismatch, NoCertificate, NoKey, Unreadable};
        let Self { certificate, key } = self.clone();
        let read =
            |path: &Path| read_limited(path, MAX_BYTES).map_err(|cause| Unreadable(path.into(), cause));
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(&certificate)?).collect();
        let chain = chain.map_err(|cause| Damaged(certificate.clone(), cause))?;
        if chain.is_empty() {
            return Err(NoCertificate(certificate));
        }
        let private_key = PrivateKeyDer::from_pem_slice(&read(&key)?).map_err(|_| NoKey(key.clone()))?;
        let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
        builder.with_single_cert(chain, private_key).map_err(|cause| Mismatch { key, certificate, cause })
    }
}
