//! Writes `lvsd.toml` and the keys. A file that is replaced stays under another name.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use lvsd::support::files::Replacement;
use lvsd::support::paths::{backup_of, with_suffix};
use nix::unistd::{Gid, Uid, geteuid};

/// The user of a witness.
pub(in crate::cli) type Owner = (Uid, Gid);

/// `MAXSYMLINKS` of Linux.
const MAX_LINKS: usize = 40;

/// The file that symbolic links at `path` lead to, which need not exist. A link of another user could lead root to any file, and is not
/// followed.
pub(in crate::cli) fn target(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let Ok(next) = fs::read_link(&path) else { break };
        let is_trusted =
            path.symlink_metadata().is_ok_and(|link| [0, geteuid().as_raw()].contains(&link.uid()));
        if !is_trusted {
            break;
        }
        path.pop();
        path.push(next);
    }
    path
}

/// A witness may only read this file, since root loads it too.
pub(in crate::cli) fn write_config(path: &Path, text: &[u8], owner: Option<Owner>) -> anyhow::Result<()> {
    replace(&target(path), text, |file| {
        let Some((_, group)) = owner else { return Ok(()) };
        fchown(file, None, Some(group.as_raw()))?;
        file.set_permissions(Permissions::from_mode(0o640))
    })
}

pub(in crate::cli) fn write_keys(path: &Path, text: &[u8], owner: Option<Owner>) -> anyhow::Result<()> {
    replace(path, text, |file| fchown(file, owner.map(|(user, _)| user.as_raw()), None))
}

/// Tests that a file of this size can be written.
pub(in crate::cli) fn test(path: &Path, bytes: usize) -> anyhow::Result<()> {
    let written = begin(path).and_then(|mut replacement| replacement.write(&vec![0; bytes]));
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// `share` gives another user access to the new file.
fn replace(path: &Path, text: &[u8], share: impl FnOnce(&File) -> io::Result<()>) -> anyhow::Result<()> {
    let replaced = begin(path).and_then(|mut replacement| {
        share(replacement.file())?;
        replacement.write(text)?;
        if fs::read(path).is_ok_and(|old| old != text) {
            fs::hard_link(path, backup_of(path))?;
        }
        replacement.commit(path)
    });
    replaced.with_context(|| format!("cannot write {}", path.display()))
}

fn begin(path: &Path) -> io::Result<Replacement> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    Replacement::private(with_suffix(path, ".joining"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_private_and_each_former_content_stays_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("authkeys");
        for text in ["1", "2", "2", "3"] {
            test(&path, 1).unwrap();
            write_keys(&path, text.as_bytes(), None).unwrap();
        }
        let texts = [".old", ".old.old", ""].map(|it| fs::read_to_string(with_suffix(&path, it)).unwrap());
        assert_eq!(texts, ["1", "2", "3"]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
