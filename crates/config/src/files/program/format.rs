//! Finds out from its first bytes why an executable file would not start.
//!
//! Programs start through `execvp`, which passes a file of unknown format to `/bin/sh`. A shell script therefore needs no `#!`.

use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use healthcheck::User;
use healthcheck::child::SEARCH_PATH;

use super::access::Access;
use crate::report::{Fault, quoted};
use crate::text;

/// How much of a program is read. Linux reads 256 bytes for `#!`, and linkers put the path of the loader into the first page.
const HEAD_BYTES: u64 = 4096;

const BLANKS: [char; 2] = [' ', '\t'];

/// Why a program does not start, or not with its interpreter.
#[derive(Clone, Debug)]
pub(crate) enum Defect {
    /// The script starts with a byte-order mark or white space.
    MisplacedShebang,
    WindowsLineEnds {
        /// Whether the carriage return ends the interpreter's path, so that `execve` itself fails.
        is_in_path: bool,
    },
    NoInterpreter(String),
    ClosedInterpreter {
        interpreter: String,
        user: String,
    },
    /// `env` does not find this command in [`SEARCH_PATH`].
    NotInPath(String),
    /// Linux passes all words after the interpreter as one argument.
    ArgumentsOfEnv,
    Unreadable {
        user: String,
    },
    NoLoader(String),
    UnknownFormat,
}

impl Defect {
    /// Returns `None` also if this process cannot read the program.
    pub(super) fn find(path: &Path, user: Option<&User>) -> Option<Self> {
        let mut head = Vec::new();
        File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
        if head.starts_with(b"\x7fELF") {
            let loader = loader(&head)?;
            return (!Path::new(loader).exists()).then(|| Self::NoLoader(loader.to_owned()));
        }
        if let Some(defect) = Self::of_script(&head, user) {
            return Some(defect);
        }
        let user = user?;
        let is_readable = Access::follow(path).ok()?.is_readable_by(user);
        (!is_readable).then(|| Self::Unreadable { user: user.name.clone() })
    }

    fn of_script(head: &[u8], user: Option<&User>) -> Option<Self> {
        let script = text::from_bytes(head);
        let first_line = script.split('\n').next()?;
        if let Some(command) = first_line.strip_prefix("#!") {
            Self::of_shebang(command.trim_matches(BLANKS), user)
        } else if text::decode(head).trim_start().starts_with("#!") {
            Some(Self::MisplacedShebang)
        } else if first_line.contains('\0') {
            Some(Self::UnknownFormat)
        } else {
            first_line.ends_with('\r').then_some(Self::WindowsLineEnds { is_in_path: false })
        }
    }

    fn of_shebang(command: &str, user: Option<&User>) -> Option<Self> {
        if command.is_empty() {
            return None;
        }
        let (interpreter, argument) = command.split_once(BLANKS).unwrap_or((command, ""));
        // Perl ignores a carriage return after its options.
        if command.contains('\r') && !interpreter.ends_with("/perl") {
            return Some(Self::WindowsLineEnds { is_in_path: interpreter.contains('\r') });
        }

        // Programs start in the directory `/`.
        let path = Path::new("/").join(OsStr::from_bytes(&text::to_bytes(interpreter)));
        if !is_executable(&path) {
            return Some(Self::NoInterpreter(text::readable(interpreter)));
        }
        if let Some(user) = user
            && Access::follow(&path).ok()?.closed_to(user).is_some()
        {
            return Some(Self::ClosedInterpreter {
                interpreter: text::readable(interpreter),
                user: user.name.clone(),
            });
        }
        if path.ends_with("env") { Self::of_env(argument.trim_start()) } else { None }
    }

    fn of_env(argument: &str) -> Option<Self> {
        let command = match argument.strip_prefix("-S") {
            Some(words) => words.split_whitespace().next()?,
            None => argument,
        };
        // Options, assignments and the quoting of `-S` can change what `env` looks for.
        if command.starts_with('-') || command.contains(['=', '$', '"', '\'', '\\']) {
            return None;
        }
        if command.contains(BLANKS) {
            return Some(Self::ArgumentsOfEnv);
        }
        let is_found =
            SEARCH_PATH.split(':').any(|directory| is_executable(&Path::new(directory).join(command)));
        (!is_found).then(|| Self::NotInPath(text::readable(command)))
    }

    pub(crate) fn describe(&self, path: &Path) -> Fault {
        const INSTALL: &str = "install the interpreter, or write its full path after #!";
        let path = path.to_string_lossy();
        let word = text::shell_word(&path);
        let because = |cause: &str, help: &str| {
            Fault::new(format!("{path:?} cannot start, because {cause}"), help.to_owned())
        };
        match self {
            Self::MisplacedShebang => Fault::new(
                format!(
                    "Linux ignores the #! of {path:?}, because a byte-order mark or white space precedes it"
                ),
                "save the file as UTF-8 without that mark, and with #! as its first characters",
            ),
            Self::WindowsLineEnds { .. } => because(
                "its lines end with a carriage return, as on Windows",
                &format!(r"run `sed -i 's/\r$//; s/\r/\n/g' {word}`"),
            ),
            Self::NoInterpreter(name) => {
                because(&format!("its interpreter {} is missing or not executable", quoted(name)), INSTALL)
            }
            Self::ClosedInterpreter { interpreter, user } => because(
                &format!("the user {user} cannot run its interpreter {}", quoted(interpreter)),
                "name an interpreter that all users can run",
            ),
            Self::NotInPath(name) => {
                because(&format!("its interpreter {} is not in {SEARCH_PATH}", quoted(name)), INSTALL)
            }
            Self::ArgumentsOfEnv => {
                because("`env` takes the rest of its first line as one name", "write `env -S` there")
            }
            Self::Unreadable { user } => because(
                &format!("the user {user} cannot read this script"),
                &format!("run `chmod a+r {word}`"),
            ),
            Self::NoLoader(name) => because(
                &format!("its loader {} is missing", quoted(name)),
                "use a build for the processor and the C library of this machine",
            ),
            Self::UnknownFormat => because(
                "it is neither a script in UTF-8 nor a program for Linux",
                "check that this is the right file",
            ),
        }
    }
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
}

/// The dynamic loader of a 64-bit little-endian ELF file. The offsets are those of `Elf64_Ehdr` and `Elf64_Phdr` in elf(5).
fn loader(head: &[u8]) -> Option<&str> {
    const E_PHOFF: usize = 32;
    const E_PHNUM: usize = 56;
    const P_OFFSET: usize = 8;
    const PHDR_BYTES: usize = 56;
    if !head.starts_with(b"\x7fELF\x02\x01") {
        return None;
    }
    // Reads a file offset from a field of a header, and returns the bytes from that offset on.
    let follow = |header: &[u8], field: usize| {
        let offset = u64::from_le_bytes(*header.get(field..)?.first_chunk()?);
        head.get(usize::try_from(offset).ok()?..)
    };

    let count = u16::from_le_bytes(*head.get(E_PHNUM..)?.first_chunk()?);
    let mut segments = follow(head, E_PHOFF)?.chunks(PHDR_BYTES).take(count.into());
    let segment = segments.find(|segment| segment.starts_with(&nix::libc::PT_INTERP.to_le_bytes()))?;
    let path = follow(segment, P_OFFSET)?;
    CStr::from_bytes_until_nul(path).ok()?.to_str().ok()
}
