//! `[status]`: where the status page is served, and who can read it and act. `tokens` reads the file of `token_file`.

pub(crate) mod tokens;

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use healthcheck::Credentials;
use toml::de::DeValue;

use super::service::VirtualService;
use crate::diagnostic::{Diagnostic, Place};
use crate::files::certificate::{CertificateFiles, read_pem, skipped_certificate};
use crate::reading::credentials::credentials;
use crate::reading::section::{Schema, Section};
use crate::reading::value;
use crate::report::{Fault, Reported, quoted};
use crate::text::shell_word;

pub(crate) const STATUS: Schema = Schema {
    title: "[status]",
    help: "write [status], with its keys on the lines below",
    keys: &["listen", "names", "certificate", "key", "user", "password_file", "token_file"],
};

const NAMES_HELP: &str = "write names = [\"lb.example.com\", \"*.example.org\"], without a scheme and a port";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusPage {
    pub listen: SocketAddr,
    /// Further host names under which the status page answers without a password. A leading `*` stands for any text.
    pub names: Vec<String>,
    /// The TLS certificate of the status page. If set, clients must use HTTPS.
    pub certificate: Option<CertificateFiles>,
    /// The user name and password that clients must send.
    pub credentials: Option<Credentials>,
    /// The file with the tokens for actions. `None` on a witness.
    pub token_file: Option<PathBuf>,
}

impl StatusPage {
    /// Reads the certificate and the tokens, and returns the warnings about the page.
    pub(crate) fn examine(&self, services: &[VirtualService]) -> Vec<Diagnostic> {
        let token_warning = self.token_file.as_ref().and_then(|path| {
            let services: BTreeSet<_> = services.iter().map(|service| service.name.as_str()).collect();
            tokens::warning(path, |name| services.contains(name))
        });
        self.tls_warning().into_iter().chain(self.chain_warning()).chain(token_warning).collect()
    }

    fn chain_warning(&self) -> Option<Diagnostic> {
        let path = &self.certificate.as_ref()?.certificate;
        let fault = skipped_certificate(&read_pem(path).ok()?)?;
        Some(Diagnostic::warning(Place::Named(path.display().to_string()), fault.what, fault.help))
    }

    fn tls_warning(&self) -> Option<Diagnostic> {
        let place = Place::Named("status".to_owned());
        let Some(files) = &self.certificate else {
            let is_exposed = self.credentials.is_some() && !self.listen.ip().is_loopback();
            return is_exposed.then(|| {
                Diagnostic::warning(
                    place,
                    "without TLS, anyone on the network can read the password",
                    "add a `certificate`",
                )
            });
        };
        if let Err(error) = files.read() {
            return Some(Diagnostic::warning(place, format!("the page cannot be served: {error}"), ""));
        }
        let is_readable = fs::metadata(&files.key).is_ok_and(|key| key.mode() & 0o007 != 0);
        let help = format!("run `chmod o= {}`", shell_word(&files.key.to_string_lossy()));
        is_readable.then(|| Diagnostic::warning(place, "all users can read the private key", help))
    }
}

pub(crate) fn status_page(root: &Section<'_>, has_secrets: bool) -> Result<Option<StatusPage>, Reported> {
    let Some(mut section) = root.table("status", &STATUS)? else { return Ok(None) };
    section.directory.has_secrets = has_secrets;
    let listen = section.required("listen", "add listen = \"127.0.0.1:8694\"", listen);
    let names = section.each("names", NAMES_HELP, host_name);
    let certificate = certificate(&section);
    let credentials = credentials(&section);
    let is_plain_http = matches!(certificate, Ok(None));
    let is_exposed = is_plain_http && listen.is_ok_and(|address| !address.ip().is_loopback());
    let token_file = section.optional("token_file", |value| {
        let path = value::text(
            value,
            "name a file with tokens; a relative path starts in the directory of this file",
        )?;
        if is_exposed {
            let help = "add a `certificate`, or listen at a loopback address such as 127.0.0.1";
            return Err(Fault::new(
                "`token_file` needs HTTPS; otherwise anyone on the network could read the tokens",
                help,
            ));
        }
        Ok(section.directory.path(path))
    });

    let token_file = token_file?;
    Ok(Some(StatusPage {
        listen: listen?,
        names: names?.unwrap_or_default(),
        certificate: certificate?,
        credentials: credentials?,
        token_file: if section.directory.is_witness { None } else { token_file },
    }))
}

fn host_name(value: &DeValue<'_>) -> Result<String, Fault> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    value::text_if(value, "a host name", NAMES_HELP, |text| {
        let name = text.strip_prefix("*.").unwrap_or(text).trim_end_matches('.');
        text == "*" || name.split('.').all(is_label) || text.parse::<IpAddr>().is_ok()
    })
}

fn listen(value: &DeValue<'_>) -> Result<SocketAddr, Fault> {
    const HELP: &str = "write an address of this machine and a port, for example \"127.0.0.1:8694\" or \
                        \"[::1]:8694\"; host names are not looked up";
    let text = value::text(value, HELP)?;
    if let Ok(address) = text.parse::<IpAddr>() {
        // Without brackets, a port parses as the last group of an IPv6 address. Suggest the bracketed form.
        let bracketed =
            text.rsplit_once(':').and_then(|(host, port)| format!("[{host}]:{port}").parse().ok());
        let example = bracketed.unwrap_or_else(|| SocketAddr::new(address, 8694));
        return Err(Fault::new(format!("{address} has no port"), format!("write \"{example}\"")));
    }
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() == 0 => {
            Err(Fault::new("the status page needs a fixed port, not 0", HELP))
        }
        Ok(address) => Ok(address),
        Err(_) => Err(Fault::new(format!("{} is not an address with a port", quoted(text)), HELP)),
    }
}

/// Reads the paths `certificate` and `key`. The files may be missing where the configuration is checked; without them, only the status page
/// fails.
fn certificate(section: &Section<'_>) -> Result<Option<CertificateFiles>, Reported> {
    const HELP: &str = "name a PEM file; a relative path starts in the directory of this file";
    let path = |value| Ok(section.directory.path(value::text(value, HELP)?));
    let certificate = section.optional("certificate", path);
    let key = section.optional_at("key", path);
    match (certificate?, key?) {
        (Some(certificate), key) => {
            section.not_misspelt("key")?;
            let key = key.map_or_else(|| certificate.clone(), |key| key.value);
            Ok(Some(CertificateFiles { certificate, key }))
        }
        (None, Some(key)) => {
            section.not_misspelt("certificate")?;
            let help = "add certificate = \"status.crt\"";
            Err(section.problems.add(key.span, "`key` needs a `certificate`", help))
        }
        (None, None) => Ok(None),
    }
}
