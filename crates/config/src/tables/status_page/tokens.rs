//! The file that `token_file` of `[status]` names. Each line is `NAME ROLE SECRET [SERVICE...]`.
//!
//! Diagnostics quote no word of the file, because a secret can be in the wrong column.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::geteuid;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::diagnostic::{Diagnostic, Place};
use crate::files::read_limited;
use crate::report::Fault;
use crate::text::{decode, shell_word};

const MAX_BYTES: usize = 1024 * 1024;
/// The length of 128 bits in hexadecimal digits.
const MIN_SECRET: usize = 32;
/// Names are public. They are shorter than secrets, so that no secret passes as a name.
const MAX_NAME: usize = 24;
const LINE_HELP: &str = "write NAME ROLE SECRET, with the role `read`, `maintain` or `operate`";
const SECRET_HELP: &str = "use the output of `openssl rand -hex 16`";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenRole {
    Read,
    /// Can override the realservers of these services, or of all if the list is empty.
    Maintain(Vec<String>),
    Operate,
}

/// The SHA-256 of a token's secret.
#[derive(Clone, Copy)]
pub struct TokenDigest([u8; 32]);

impl TokenDigest {
    #[must_use]
    pub fn of(secret: &str) -> Self {
        Self(Sha256::digest(secret.trim()).into())
    }
}

impl PartialEq for TokenDigest {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

#[derive(Clone)]
pub struct Token {
    pub name: String,
    pub role: TokenRole,
    pub digest: TokenDigest,
    line: usize,
}

/// Reads a file of tokens. Its faults are warnings, because they must not keep a director from starting.
pub fn read_tokens(path: &Path) -> Result<Vec<Token>, Diagnostic> {
    read_as(geteuid().as_raw(), path)
}

fn read_as(user: u32, path: &Path) -> Result<Vec<Token>, Diagnostic> {
    const HELP: &str = "create a file with mode 0600 and lines of the form NAME ROLE SECRET";
    let fault = |line, what: &str, help: &str| {
        Diagnostic::warning(place(path, line), format!("no token works, because {what}"), help.to_owned())
    };
    let unreadable = |error| fault(None, &format!("the file cannot be read: {error}"), HELP);

    let metadata = fs::metadata(path).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(fault(None, "this is not a file", HELP));
    }
    if metadata.mode() & 0o077 != 0 {
        let help = format!("run `chmod 600 {}`", shell_word(&path.to_string_lossy()));
        return Err(fault(None, "users other than its owner can access the file", &help));
    }
    // Within the systemd unit, even root cannot read a private file of another user. Elsewhere, that user could add tokens.
    if user == 0 && metadata.uid() != 0 {
        let help = format!("run `chown root {}`", shell_word(&path.to_string_lossy()));
        return Err(fault(None, &format!("the file belongs to user {}", metadata.uid()), &help));
    }
    let bytes = read_limited(path, MAX_BYTES).map_err(unreadable)?;

    let mut tokens = Vec::new();
    let mut lines_by_digest = BTreeMap::new();
    for (line, text) in (1..).zip(decode(&bytes).lines()) {
        let words: Vec<_> = text.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
        if words.is_empty() {
            continue;
        }
        let token = token(line, &words).map_err(|error| fault(Some(line), &error.what, &error.help))?;
        let TokenDigest(digest) = token.digest;
        let earlier_line = lines_by_digest.insert(digest, line);
        if let Some(first) = earlier_line {
            return Err(fault(Some(line), &format!("line {first} has the same secret"), SECRET_HELP));
        }
        tokens.push(token);
    }
    Ok(tokens)
}

/// Parses the words of a line.
fn token(line: usize, words: &[&str]) -> Result<Token, Fault> {
    let [name, role, secret, services @ ..] = words else {
        return Err(Fault::new("the line has fewer than three words", LINE_HELP));
    };
    if name.len() > MAX_NAME
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_@".contains(&byte))
    {
        return Err(Fault::new(
            format!("the first word is not a name of up to {MAX_NAME} letters, digits and `.-_@`"),
            LINE_HELP,
        ));
    }
    let role = match (*role, services) {
        ("read", []) => TokenRole::Read,
        ("operate", []) => TokenRole::Operate,
        ("maintain", _) => TokenRole::Maintain(services.iter().map(ToString::to_string).collect()),
        ("read" | "operate", _) => {
            return Err(Fault::new(
                "the line has further words after the secret",
                "remove them, or use the role `maintain` for these services",
            ));
        }
        _ => return Err(Fault::new("the second word is not a role", LINE_HELP)),
    };
    if !secret.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"'".contains(&byte)) {
        return Err(Fault::new("the secret has quotes, or is not printable ASCII", SECRET_HELP));
    }
    if secret.len() < MIN_SECRET {
        return Err(Fault::new(format!("the secret has fewer than {MIN_SECRET} characters"), SECRET_HELP));
    }
    Ok(Token { name: (*name).to_owned(), role, digest: TokenDigest::of(secret), line })
}

/// The first fault of a file of tokens, or else the first service that does not exist.
pub(crate) fn warning(path: &Path, is_service: impl Fn(&str) -> bool) -> Option<Diagnostic> {
    let unknown_service = |token: &Token| {
        let TokenRole::Maintain(services) = &token.role else { return None };
        // The services begin with the fourth word of the line.
        let (word, _) = (4..).zip(services).find(|(_, name)| !is_service(name))?;
        let help = "write names of services from lvsd.toml, separated by spaces";
        Some(Diagnostic::warning(
            place(path, Some(token.line)),
            format!("word {word} is not a service"),
            help,
        ))
    };
    match read_tokens(path) {
        Ok(tokens) => tokens.iter().find_map(unknown_service),
        Err(warning) => Some(warning),
    }
}

fn place(path: &Path, line: Option<usize>) -> Place {
    match line {
        Some(line) => Place::Named(format!("{}:{line}", path.display())),
        None => Place::Named(path.display().to_string()),
    }
}
