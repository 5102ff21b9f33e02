//! Finds named files that root can read in a shell, but not in the systemd unit. The unit hides some directories, and lacks
//! `CAP_DAC_OVERRIDE`.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use crate::config::Config;
use crate::diagnostic::{Diagnostic, Place};
use crate::files::program::HIDDEN_BY_UNIT;
use crate::tables::service::discovered::Source;

impl Config {
    /// Warns about each secret, certificate, file of tokens, list and program that the systemd unit of a director cannot read.
    #[must_use]
    pub fn sandbox_warnings(&self) -> Vec<Diagnostic> {
        let mut paths: BTreeSet<_> = self.files.entries.contents.keys().into_iter().collect();
        if let Some(page) = &self.status {
            paths.extend(page.token_file.clone());
            paths.extend(
                page.certificate.iter().flat_map(|files| [files.certificate.clone(), files.key.clone()]),
            );
        }
        paths.extend(self.discovered.keys().filter_map(Source::file).map(Path::to_owned));
        let base = self.path.parent().unwrap_or_else(|| Path::new(""));
        let sandboxed = self.files.entries.programs.keys().into_iter().filter(|key| key.sandbox);
        let programs: BTreeSet<_> = sandboxed.map(|key| base.join(key.path)).collect();
        let program_warnings = programs.iter().filter_map(|path| program_warning(path, &self.path));
        paths.iter().filter_map(|path| warning(path, &self.path)).chain(program_warnings).collect()
    }
}

/// The outermost part of `path` that `is_barrier`. Directories above `config` do not count, because a configuration there is a draft, or
/// runs without the unit.
fn barrier(path: &Path, config: &Path, is_barrier: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let target = path.canonicalize().ok()?;
    let config = config.canonicalize().ok()?;
    let parts = target.ancestors().take_while(|part| !config.starts_with(part));
    parts.filter(|part| is_barrier(part)).last().map(Path::to_owned)
}

fn is_hidden(path: &Path) -> bool {
    HIDDEN_BY_UNIT.iter().any(|hidden| path == Path::new(hidden))
}

/// The permissions of a program concern its own user, and were checked at the load.
fn program_warning(path: &Path, config: &Path) -> Option<Diagnostic> {
    let barrier = barrier(path, config, is_hidden)?;
    let what =
        format!("the program cannot start, because the systemd unit of lvsd hides {}", barrier.display());
    Some(Diagnostic::warning(
        Place::Named(path.display().to_string()),
        what,
        "copy it to /usr/local/lib/lvsd",
    ))
}

fn warning(path: &Path, config: &Path) -> Option<Diagnostic> {
    let is_barrier = |part: &Path| is_hidden(part) || fs::metadata(part).is_ok_and(|file| is_closed(&file));
    let barrier = barrier(path, config, is_barrier)?;
    let what = format!("the systemd unit of lvsd cannot read {}", barrier.display());
    let help = "keep the file in /etc/lvsd, with root as its owner";
    Some(Diagnostic::warning(Place::Named(path.display().to_string()), what, help))
}

/// Whether root needs a capability to read this file or to enter this directory. The user's own files are drafts.
fn is_closed(metadata: &Metadata) -> bool {
    let permissions = if metadata.gid() == 0 { metadata.mode() >> 3 } else { metadata.mode() };
    let needed = if metadata.is_dir() { 0o1 } else { 0o4 };
    ![0, geteuid().as_raw()].contains(&metadata.uid()) && permissions & needed == 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, chown};

    use tempfile::NamedTempFile;

    use super::*;

    #[test]
    fn a_hidden_program_or_list_causes_a_warning() {
        let file = NamedTempFile::new_in("/tmp").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        let path = file.path().display();
        let text = format!(
            "[[service]]\nname = 'a'\naddress = '192.0.2.5'\nport = 80\nforward = 'nat'\n\
             monitor = {{ type = 'exec', command = '{path}' }}\nrealservers = [{{ file = '{path}' }}]"
        );
        let warnings = Config::parse(Path::new("/etc"), text.as_bytes()).unwrap().sandbox_warnings();
        let [list, program] = warnings.as_slice() else { panic!("{warnings:?}") };
        assert!(list.message.ends_with("cannot read /tmp"), "{list}");
        assert!(program.message.ends_with("hides /tmp"), "{program}");
    }

    #[test]
    fn each_file_that_the_unit_cannot_read_causes_a_warning() {
        let [password, certificate, tokens, draft] = [(); 4].map(|()| NamedTempFile::new_in("/tmp").unwrap());
        fs::write(&password, "a password that is long enough").unwrap();
        let text = format!(
            "[status]\nlisten = '127.0.0.1:1'\nuser = 'a'\npassword_file = '{}'\ncertificate = '{}'\ntoken_file = '{}'\n\
             [[vip]]\nname = 'a'\naddresses = ['192.0.2.5/24']\ninterface = 'eth0'",
            password.path().display(),
            certificate.path().display(),
            tokens.path().display()
        );
        let messages = |path: &Path| -> Vec<String> {
            let warnings = Config::parse(path, text.as_bytes()).unwrap().sandbox_warnings();
            warnings
                .into_iter()
                .map(|warning| warning.message.replace("the systemd unit of lvsd cannot read ", ""))
                .collect()
        };
        assert_eq!(messages(Path::new("/etc")), ["/tmp"; 3]);
        assert_eq!(messages(draft.path()), [""; 0]);
        if geteuid().is_root() {
            chown(&password, Some(1000), None).unwrap();
            assert_eq!(messages(draft.path()), [password.path().display().to_string()]);
        }
    }
}
