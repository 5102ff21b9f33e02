//! PEM files with certificates and keys, in the encodings that editors use.

use std::fs;
use std::path::Path;

use rustls::pki_types::pem::{Error, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::encoding;

/// The decoded text of a PEM file. It can contain a private key, so it has no `Debug`.
pub struct Pem(String);

impl Pem {
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        // A bundle that `cat` has joined has the byte-order mark of each of its parts.
        Self(encoding::decode(bytes).replace('\u{feff}', ""))
    }

    pub fn certificates(&self) -> impl Iterator<Item = Result<CertificateDer<'static>, Error>> {
        CertificateDer::pem_slice_iter(self.0.as_bytes())
    }

    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        PrivateKeyDer::from_pem_slice(self.0.as_bytes())
    }

    /// Whether a key has a passphrase, in PKCS #8 or in OpenSSL's traditional form.
    #[must_use]
    pub fn has_encrypted_key(&self) -> bool {
        self.0.contains("-----BEGIN ENCRYPTED PRIVATE KEY") || self.0.contains("Proc-Type: 4,ENCRYPTED")
    }

    /// The number of the first line with a certificate that the parser skips, because other text than a comment precedes it.
    #[must_use]
    pub fn skipped_line(&self) -> Option<usize> {
        let is_skipped = |line: &str| {
            let parts = line.split_once("-----BEGIN CERTIFICATE-----");
            parts.is_some_and(|(before, _)| !before.is_empty() && !before.contains('#'))
        };
        self.0.lines().position(is_skipped).map(|index| index + 1)
    }
}

/// Reads all certificates of a file.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let bytes = fs::read(path).map_err(Error::Io)?;
    Pem::decode(&bytes).certificates().collect()
}
