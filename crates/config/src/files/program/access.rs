//! Permission checks along the path of a program: who can replace the program, and who can execute it.

use std::borrow::Cow;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use healthcheck::User;
use nix::errno::Errno;
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG, S_ISVTX};
use nix::unistd::geteuid;

use crate::text::shell_word;

/// How many directories and symbolic links may lead to a program.
const MAX_COMPONENTS: usize = 1000;

/// The advice for a directory with unsuitable permissions. The directory may be a user's home, so changing it is not suggested.
const COPY: &str =
    "copy the program to a directory that only root can change, for example /usr/local/lib/lvsd";

/// Every directory and symbolic link that the kernel traverses to resolve a path, followed by the file itself.
#[derive(Debug)]
pub(super) struct Access(Vec<Component>);

/// A path component with an unsuitable owner or mode, and how to fix the problem.
#[derive(Debug)]
pub(super) struct Obstacle<'a> {
    pub(super) at: Cow<'a, str>,
    pub(super) remedy: String,
}

impl Access {
    /// Resolves a path as the kernel does, stopping at the first missing component.
    pub(super) fn follow(path: &Path) -> io::Result<Self> {
        components(path).map(Self)
    }

    /// The first path component that someone other than root or the user of this process can change.
    pub(super) fn replaceable(&self) -> Option<Obstacle<'_>> {
        let own_uid = geteuid().as_raw();
        self.0.iter().find_map(|component| Some(component.obstacle(component.remedy(own_uid)?)))
    }

    /// Whether only root and the user of this process can change or create the target of the path.
    pub(super) fn is_only_for_root(&self) -> bool {
        let is_open = |last: &Component| last.mode & 0o022 != 0;
        self.replaceable().is_none() && !self.0.last().is_some_and(is_open)
    }

    /// The first path component for which `user` lacks execute or search permission.
    pub(super) fn closed_to(&self, user: &User) -> Option<Obstacle<'_>> {
        let closed = self.0.iter().find(|component| component.is_closed_to(user));
        closed.map(|component| component.obstacle("chmod a+x"))
    }

    /// Whether `user` can read the file itself, as the interpreter of a script must.
    pub(super) fn is_readable_by(&self, user: &User) -> bool {
        self.0.last().is_some_and(|file| file.permissions_of(user) & 0o4 != 0)
    }
}

/// A directory, a symbolic link or the file on the path of a program.
#[derive(Debug)]
struct Component {
    path: PathBuf,
    owner: u32,
    group: u32,
    /// `st_mode`: the file type and the permission bits.
    mode: u32,
}

fn components(path: &Path) -> io::Result<Vec<Component>> {
    let reversed = |path: &Path| -> Vec<OsString> {
        path.components().rev().map(|component| component.as_os_str().to_owned()).collect()
    };
    let mut components = Vec::new();
    let mut resolved = PathBuf::new();
    // The names that are still to be resolved, with the next one at the end.
    let mut pending = reversed(path);
    while let Some(name) = pending.pop() {
        if name == ".." {
            resolved.pop();
            continue;
        }
        // Pushing `/` resets the path, as an absolute symbolic link requires.
        resolved.push(name);
        let metadata = match resolved.symlink_metadata() {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => break,
            metadata => metadata?,
        };
        components.push(Component {
            path: resolved.clone(),
            owner: metadata.uid(),
            group: metadata.gid(),
            mode: metadata.mode(),
        });
        if metadata.is_symlink() {
            pending.extend(reversed(&resolved.read_link()?));
            resolved.pop();
        }
        if components.len() > MAX_COMPONENTS {
            return Err(Errno::ELOOP.into());
        }
    }
    Ok(components)
}

impl Component {
    fn obstacle(&self, command: &str) -> Obstacle<'_> {
        let is_file = self.mode & S_IFMT == S_IFREG;
        let at = self.path.to_string_lossy();
        let remedy = if is_file { format!("run `{command} {}`", shell_word(&at)) } else { COPY.to_owned() };
        Obstacle { at, remedy }
    }

    /// Returns the `chmod` or `chown` command after which only root and `user` can change this component; `None` if already so.
    fn remedy(&self, user: u32) -> Option<&'static str> {
        let is_writable = match self.mode & S_IFMT {
            // The kernel ignores the permissions of a symbolic link.
            S_IFLNK => false,
            // With the sticky bit, only the owner of an entry can replace it.
            S_IFDIR if self.mode & S_ISVTX != 0 => false,
            // This also covers ACLs: the group bits then hold the ACL mask, which limits every named user and group.
            _ => self.mode & 0o022 != 0,
        };
        if [0, user].contains(&self.owner) {
            is_writable.then_some("chmod go-w")
        } else {
            Some("chown root:root")
        }
    }

    /// Whether `user` lacks execute or search permission on this component.
    fn is_closed_to(&self, user: &User) -> bool {
        self.permissions_of(user) & 0o1 == 0
    }

    /// The three permission bits that apply to `user`. ACLs are not considered.
    fn permissions_of(&self, user: &User) -> u32 {
        let shift = if user.uid == self.owner {
            6
        } else if user.other_groups.iter().chain([&user.group]).any(|group| group.gid == self.group) {
            3
        } else {
            0
        };
        (self.mode >> shift) & 0o7
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_and_the_own_user_may_be_able_to_replace_a_program() {
        let chown = Some("chown root:root");
        let chmod = Some("chmod go-w");
        // (owner, mode, what root must run, what the user 1000 must run)
        let table = [
            (0, S_IFREG | 0o755, None, None),
            // An access control list may let other users than those of the group write.
            (0, S_IFREG | 0o775, chmod, chmod),
            (0, S_IFREG | 0o757, chmod, chmod),
            (1000, S_IFREG | 0o755, chown, None),
            (1000, S_IFREG | 0o775, chown, chmod),
            (1001, S_IFREG | 0o755, chown, chown),
            (0, S_IFDIR | 0o755, None, None),
            (0, S_IFDIR | 0o2775, chmod, chmod),
            // The sticky bit protects the entries of a directory, but not from its owner, and no file.
            (0, S_IFDIR | 0o1777, None, None),
            (1001, S_IFDIR | 0o1777, chown, chown),
            (0, S_IFREG | 0o1777, chmod, chmod),
            (0, S_IFLNK | 0o777, None, None),
            (1001, S_IFLNK | 0o777, chown, chown),
        ];
        for (owner, mode, root, other) in table {
            let component = Component { path: PathBuf::new(), owner, group: 0, mode };
            assert_eq!(component.remedy(0), root, "{component:?}");
            assert_eq!(component.remedy(1000), other, "{component:?}");
        }
    }

    #[test]
    fn permissions_can_exclude_the_user_of_a_program() {
        let user = User { name: String::new(), uid: 1000, group: 1000.into(), other_groups: vec![50.into()] };
        // (owner, group, mode, whether the user 1000 with the groups 1000 and 50 is excluded)
        let table = [
            (0, 0, 0o755, false),
            (0, 0, 0o744, true),
            (0, 0, 0o750, true),
            (0, 50, 0o750, false),
            (0, 1000, 0o750, false),
            (0, 50, 0o701, true),
            (0, 0, 0o701, false),
            (1000, 0, 0o700, false),
            (1000, 0, 0o655, true),
        ];
        for (owner, group, mode, expected) in table {
            let component = Component { path: PathBuf::new(), owner, group, mode };
            assert_eq!(component.is_closed_to(&user), expected, "{component:?}");
        }
    }

    #[test]
    fn all_directories_and_links_on_the_path_are_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::write(root.join("a/program"), "").unwrap();
        for (link, target) in [("first", "a/b/../second"), ("a/second", "program"), ("loop", "loop")] {
            std::os::unix::fs::symlink(target, root.join(link)).unwrap();
        }
        let found = components(&root.join("first")).unwrap();
        let found: Vec<&Path> =
            found.iter().filter_map(|component| component.path.strip_prefix(&root).ok()).collect();
        let expected = ["", "first", "a", "a/b", "a/second", "a/program"];
        assert_eq!(found, expected.map(Path::new));
        assert_eq!(components(&root.join("loop")).unwrap_err().raw_os_error(), Some(nix::libc::ELOOP));
    }
}
