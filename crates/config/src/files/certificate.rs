//! The certificate of the status page.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use healthcheck::pem::Pem;
use rustls::ServerConfig;
use rustls::pki_types::pem;

use super::{MAX_BYTES, read_limited};
use crate::report::Fault;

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
    /// The parser's error is left out, because it can quote a key in the same file.
    #[error("{0} is damaged; copy the file again, with its line breaks")]
    Damaged(PathBuf),
    #[error("{0} has no certificate in PEM format")]
    NoCertificate(PathBuf),
    #[error("{0} has no private key in PEM format")]
    NoKey(PathBuf),
    #[error(
        "the key in {0} is encrypted; write it without its passphrase with `openssl pkey -in OLD -out NEW`"
    )]
    EncryptedKey(PathBuf),
    /// The parser's error is left out, because it can quote the key.
    #[error("the key in {0} is damaged; copy the file again")]
    DamagedKey(PathBuf),
    #[error("the key in {key} does not fit the certificate in {certificate}: {cause}")]
    Mismatch { key: PathBuf, certificate: PathBuf, cause: rustls::Error },
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl CertificateFiles {
    /// Loads the PEM files into a TLS server configuration. Fails if the private key does not match the certificate.
    pub fn read(&self) -> Result<ServerConfig, CertificateError> {
        use CertificateError::{Damaged, DamagedKey, EncryptedKey, Mismatch, NoCertificate, NoKey};
        let Self { certificate, key } = self.clone();
        let certificate_text = read_pem(&certificate)?;
        let key_text = read_pem(&key)?;
        let private_key = key_text.private_key();
        // In a common file, the headers of an encrypted key would be reported as damage of the chain.
        if private_key.is_err() && key_text.has_encrypted_key() {
            return Err(EncryptedKey(key));
        }

        let chain: Result<Vec<_>, _> = certificate_text.certificates().collect();
        let chain = chain.map_err(|_| Damaged(certificate.clone()))?;
        if chain.is_empty() {
            return Err(NoCertificate(certificate));
        }
        let private_key = private_key.map_err(|cause| match cause {
            pem::Error::NoItemsFound => NoKey(key.clone()),
            _ => DamagedKey(key.clone()),
        })?;

        let builder = ServerConfig::builder_with_provider(Arc::new(healthcheck::tls::provider()));
        let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
        builder.with_single_cert(chain, private_key).map_err(|cause| Mismatch { key, certificate, cause })
    }
}

pub(crate) fn read_pem(path: &Path) -> Result<Pem, CertificateError> {
    let bytes =
        read_limited(path, MAX_BYTES).map_err(|cause| CertificateError::Unreadable(path.into(), cause))?;
    Ok(Pem::decode(&bytes))
}

pub(crate) fn skipped_certificate(pem: &Pem) -> Option<Fault> {
    let what = format!("the certificate in line {} is ignored", pem.skipped_line()?);
    Some(Fault::new(what, "let its BEGIN and END each start a line, without indentation"))
}
