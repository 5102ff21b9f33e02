//! TLS for the status page.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use healthcheck::pem::read_certificates;
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::config::CertificateFiles;

/// How long a new connection waits for the certificate files to be read before it uses the previous certificate.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// A file's ctime, which changes when the file is written or its permissions change.
type Version = Option<(i64, i64)>;

fn versions(files: &CertificateFiles) -> [Version; 2] {
    [&files.certificate, &files.key]
        .map(|path| fs::metadata(path).ok().map(|file| (file.ctime(), file.ctime_nsec())))
}

fn read_end_entity(files: &CertificateFiles) -> Option<CertificateDer<'static>> {
    read_certificates(&files.certificate).ok()?.into_iter().next()
}

/// A server certificate that is reloaded when another program renews its files.
pub struct Certificate {
    files: CertificateFiles,
    /// The last seen ctimes of the certificate and the key. Locked while a thread checks the files.
    versions: Arc<Mutex<[Version; 2]>>,
    config: watch::Sender<Arc<ServerConfig>>,
    end_entity: watch::Sender<Option<CertificateDer<'static>>>,
}

impl Certificate {
    pub fn open(files: CertificateFiles) -> anyhow::Result<Self> {
        let versions = Arc::new(Mutex::new(versions(&files)));
        let config = watch::Sender::new(Arc::new(files.read()?));
        let end_entity = watch::Sender::new(read_end_entity(&files));
        Ok(Self { files, versions, config, end_entity })
    }

    /// Follows the end-entity certificate, without the rest of the chain.
    #[must_use]
    pub fn end_entity(&self) -> watch::Receiver<Option<CertificateDer<'static>>> {
        self.end_entity.subscribe()
    }

    /// Returns the TLS acceptor for a new connection, after reloading the certificate if its files have changed.
    pub fn acceptor(&self) -> impl Future<Output = TlsAcceptor> + use<> {
        let files = self.files.clone();
        let seen_versions = Arc::clone(&self.versions);
        let config = self.config.clone();
        let current = config.subscribe();
        let end_entity = self.end_entity.clone();

        let renew = async move {
            let mut seen_versions = seen_versions.lock_owned().await;
            spawn_blocking(move || {
                let versions = versions(&files);
                if *seen_versions == versions {
                    return;
                }
                *seen_versions = versions;
                match files.read() {
                    Ok(new) => {
                        config.send_replace(Arc::new(new));
                        end_entity.send_replace(read_end_entity(&files));
                    }
                    // The program that renews the certificate may not have written the key yet.
                    Err(error) => tracing::warn!("the status page keeps its previous certificate: {error:#}"),
                }
            })
            .await
        };
        async move {
            let _ = timeout(DISK_TIMEOUT, renew).await;
            Arc::clone(&current.borrow()).into()
        }
    }
}
