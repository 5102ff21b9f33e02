//! The certificate of the status page.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::files::{MAX_BYTES, read_limited};

/// PEM files with a certificate chain and its private key, which can be the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    /// Loads the PEM files into a TLS server configuration. Fails if the private key does not match the certificate.
    pub fn read(&self) -> anyhow::Result<ServerConfig> {
        let (certificate, key) = (self.certificate.display(), self.key.display());
        let read = |path: &Path| {
            read_limited(path, MAX_BYTES).with_context(|| format!("cannot read {}", path.display()))
        };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(&self.certificate)?).collect();
        let chain = chain.with_context(|| format!("{certificate} is damaged"))?;
        ensure!(!chain.is_empty(), "{certificate} has no certificate");
        let private_key = PrivateKeyDer::from_pem_slice(&read(&self.key)?);
        let private_key = private_key.ok().with_context(|| format!("{key} has no private key"))?;
        let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
        let mismatch = || format!("the key in {key} does not fit the certificate in {certificate}");
        builder.with_single_cert(chain, private_key).with_context(mismatch)
    }
}
