//! Reads the files that the configuration names, relative to its directory and through the cache.

use std::path::{Path, PathBuf};

use failover::Role;
use healthcheck::User;
use healthcheck::pem::Pem;
use nix::unistd::geteuid;
use rustls::RootCertStore;

use super::cache::{Entries, FileContent, ProgramKey};
use super::certificate::skipped_certificate;
use super::program::{Runnable, check_libraries};
use super::{MAX_BYTES, absolute, mode, read_limited};
use crate::report::{Fault, Problems, quoted};
use crate::text;

/// The directory of the configuration file, to which paths in it are relative.
#[derive(Clone, Copy)]
pub(crate) struct Directory<'c> {
    pub(crate) base: &'c Path,
    /// Whether secret files must exist on this machine. If not, placeholders stand in for their content.
    pub(crate) has_secrets: bool,
    /// Whether this machine is a witness, on which programs, their users and CA files need not exist.
    pub(crate) is_witness: bool,
    pub(crate) cache: &'c Entries,
    /// Receives the warnings about the content of files.
    pub(crate) problems: &'c Problems,
}

impl Directory<'_> {
    /// Reads a password: the only line of a file that only its owner can access. Blank lines do not count.
    pub(crate) fn secret(self, written_path: &str, help: &'static str) -> Result<String, Fault> {
        let path = self.path(written_path);
        let FileContent { mode, bytes } = self.read(written_path, help)?;
        if mode & 0o077 != 0 {
            let what = format!("users other than its owner can access {}", quoted(written_path));
            return Err(Fault::new(
                what,
                format!("run `chmod 600 {}`", text::shell_word(&path.to_string_lossy())),
            ));
        }

        let content = text::decode(&bytes);
        let mut lines: Vec<_> = content.split(['\r', '\n']).filter(|line| !line.is_empty()).collect();
        // A single line of spaces is a valid secret.
        if lines.len() > 1 {
            lines.retain(|line| !line.trim().is_empty());
        }
        let not_one_line =
            |remedy| Fault::new(format!("{} is not one line of text", quoted(written_path)), remedy);
        let line = match *lines.as_slice() {
            [] => return Err(Fault::new(format!("{} is empty", quoted(written_path)), help)),
            [line] => line,
            _ => {
                return Err(not_one_line(
                    "keep only the line with the secret; the file cannot have comments",
                ));
            }
        };

        if line.contains(text::is_raw) {
            return Err(not_one_line("save the file as UTF-8"));
        }
        if line.contains(char::is_control) {
            return Err(not_one_line("remove tabs and other control characters"));
        }
        if line.starts_with(is_invisible) || line.ends_with(is_invisible) {
            let what = "the secret begins or ends with a space or another invisible character";
            self.problems.warn_of_file(&path, what, "remove that character, unless it belongs to the secret");
        }
        Ok(line.to_owned())
    }

    /// Checks that a PEM file contains a CA certificate, and returns the absolute path.
    pub(crate) fn authorities(self, written_path: &str) -> Result<PathBuf, Fault> {
        const HELP: &str =
            "name a PEM file with CA certificates; a relative path starts in the directory of this file";
        let path = self.path(written_path);
        if self.is_witness {
            return Ok(path);
        }
        let warning = self.cache.authorities.get_or_read(path.clone(), || {
            let bytes = self.read(written_path, HELP)?.bytes;
            let pem = Pem::decode(&bytes);
            let (usable, unusable) =
                RootCertStore::empty().add_parsable_certificates(pem.certificates().flatten());
            if usable == 0 {
                let help = skipped_certificate(&pem).map_or_else(|| HELP.into(), |fault| fault.help);
                return Err(Fault::new(format!("{} holds no certificate", quoted(written_path)), help));
            }
            Ok(bundle_warning(&pem, unusable))
        })?;
        if let Some(Fault { what, help }) = warning {
            self.problems.warn_of_file(&path, &what, help);
        }
        Ok(path)
    }

    /// Validates the cluster's key file. A missing or unreadable file, or a wrong owner or mode, is tolerated: the configuration may be
    /// checked on another machine or by another user.
    pub(crate) fn keys(self, written_path: &str, role: Role) -> Result<PathBuf, Fault> {
        let path = self.path(written_path);
        match self.cache.keys(&path, role).err().and_then(|error| error.fault()) {
            None => Ok(path),
            Some((what, help)) => Err(Fault::new(format!("{}: {what}", quoted(written_path)), help)),
        }
    }

    /// Checks that a program can be run, and selects its user; see [`Runnable::validate`].
    pub(crate) fn program(
        self,
        written_path: &str,
        user: Option<&User>,
        sandbox: bool,
        help: &'static str,
    ) -> Result<Runnable, Fault> {
        if self.is_witness {
            return Ok(Runnable { path: self.path(written_path), user: None, warning: None, defect: None });
        }
        let key = ProgramKey { path: written_path.to_owned(), user: user.cloned(), sandbox };
        let path = self.path(written_path);
        self.cache.programs.get_or_read(key, || match user {
            Some(user) if !sandbox => Runnable::validate_unsandboxed(path, written_path, user, help),
            _ => Runnable::validate(path, written_path, user, help),
        })
    }

    /// If root runs the program, checks that other users cannot change the files named by a loader variable such as `LD_LIBRARY_PATH`.
    pub(crate) fn check_loaded_files(self, value: &str, user: Option<&User>) -> Result<(), Fault> {
        if self.is_witness {
            return Ok(());
        }
        let runs_as_root = user.map_or_else(|| geteuid().is_root(), |user| user.uid == 0);
        if !runs_as_root {
            return Ok(());
        }
        self.cache.libraries.get_or_read(value.to_owned(), || check_libraries(value))
    }

    /// Returns the permissions and the content of a regular file.
    fn read(self, written_path: &str, help: &'static str) -> Result<FileContent, Fault> {
        let path = self.path(written_path);
        let unreadable =
            |cause| Fault::new(format!("{} cannot be read: {cause}", quoted(written_path)), help);
        self.cache.contents.get_or_read(path.clone(), || {
            let mode = mode(&path, written_path, "read", help)?;
            let bytes = read_limited(&path, MAX_BYTES).map_err(unreadable)?;
            Ok(FileContent { mode, bytes: bytes.into() })
        })
    }

    pub(crate) fn path(self, written_path: &str) -> PathBuf {
        absolute(self.base.join(written_path))
    }
}

/// Whether a character is white space, or one of the characters without width that text from a web page can have.
fn is_invisible(character: char) -> bool {
    character.is_whitespace() || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Why checks cannot trust all certificates of a CA file. `unusable` of them are valid PEM, but not valid X.509.
fn bundle_warning(pem: &Pem, unusable: usize) -> Option<Fault> {
    const HELP: &str = "copy the certificates again";
    if let Some(index) = pem.certificates().position(|certificate| certificate.is_err()) {
        let what = format!("certificate {} is damaged, so all checks with this file fail", index + 1);
        return Some(Fault::new(what, HELP));
    }
    if unusable > 0 {
        return Some(Fault::new(
            format!("lvsd cannot parse {unusable} of the certificates, and ignores them"),
            HELP,
        ));
    }
    skipped_certificate(pem)
}
