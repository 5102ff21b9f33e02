//! The keys with which nodes authenticate their datagrams.
//!
//! The keys file has the format of Heartbeat's `authkeys`:
//!
//! ```text
//! # A comment.
//! auth 2
//! 1 sha1 the old secret
//! 2 sha256 the new secret
//! ```
//!
//! `auth` selects the key that signs. All keys in the file are accepted, so a key can be replaced without an interruption:
//! add the new key to the file of every node, then select it in each, then remove the old key. A secret extends from its
//! method to the end of the line.

mod rotation;
#[cfg(test)]
mod tests;

use std::{fmt, io};

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;

use crate::types::{ClusterId, MemberId, NodeId};

pub use rotation::{Rotation, RotationStep};

/// Secrets shorter than this many bytes cause a warning, because they can be guessed.
const MIN_SECRET: usize = 16;

/// The hash function of a key's HMAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Sha256,
    /// HMAC-SHA-1 is not broken, although SHA-1 is.
    Sha1,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    number: u8,
    method: Method,
    secret: String,
    line: usize,
}

impl Key {
    fn parse(line: usize, number: &str, rest: &str) -> Result<Self, ErrorKind> {
        if !number.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(ErrorKind::Syntax);
        }
        let number = parse_number(number)?;
        let (method, secret) = split_word(rest);
        let method = match method {
            "sha256" => Method::Sha256,
            "sha1" => Method::Sha1,
            "crc" => return Err(ErrorKind::Crc(number)),
            "md5" => return Err(ErrorKind::Md5(number)),
            _ => return Err(ErrorKind::UnknownMethod(number)),
        };
        if secret.is_empty() {
            return Err(ErrorKind::MissingSecret(number));
        }
        Ok(Self { number, method, secret: secret.to_owned(), line })
    }

    /// The key's number in the keys file, from 1 to 15.
    #[must_use]
    pub const fn number(&self) -> u8 {
        self.number
    }

    /// Derives the key for one direction between two nodes of a cluster, so that a datagram cannot be reflected to its sender, or
    /// redirected to a third node or another cluster.
    #[must_use]
    pub fn derive(&self, cluster: ClusterId, sender: NodeId, receiver: NodeId) -> Mac {
        self.derive_for_members(cluster, MemberId::of_slot(sender), MemberId::of_slot(receiver))
    }

    /// Like [`derive`](Self::derive), but a member gets other keys than the former members with its slot.
    #[must_use]
    pub fn derive_for_members(&self, cluster: ClusterId, sender: MemberId, receiver: MemberId) -> Mac {
        let members = [sender, receiver];
        let slots = members.map(|member| member.slot().byte());
        let mut context = [&b"lvsd"[..], &cluster.bits().to_be_bytes(), &slots].concat();
        // The first member of each slot has the keys of the releases without member ids.
        if members.iter().any(|member| *member != MemberId::of_slot(member.slot())) {
            context.extend(members.iter().flat_map(|member| member.get().to_be_bytes()));
        }
        Mac::new(self.method, &Mac::new(self.method, self.secret.as_bytes()).sign(&context))
    }
}

/// Keeps the secret out of debug output.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {} ({:?})", self.number, self.method)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRing {
    signer: Key,
    keys: Vec<Key>,
}

impl KeyRing {
    /// Whether all keys of `other` are valid here, wherever they stand in the file.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        other.keys.iter().all(|key| {
            self.keys.iter().any(|candidate| *candidate == Key { line: candidate.line, ..key.clone() })
        })
    }

    /// The signing key and the key with this number.
    #[cfg(feature = "io")]
    pub(crate) fn signer_and(&self, number: u8) -> Self {
        let keys = self.keys.iter().filter(|key| [self.signer.number, number].contains(&key.number));
        Self { signer: self.signer.clone(), keys: keys.cloned().collect() }
    }

    pub fn parse(text: &str) -> Result<Self, KeyError> {
        /// As in Heartbeat, the first key of the `auth` line signs, and the others only have to exist.
        struct AuthLine {
            line: usize,
            signer: u8,
            others: Vec<u8>,
        }

        let mut auth: Option<AuthLine> = None;
        let mut keys: Vec<Key> = Vec::new();
        for (line, text) in (1..).zip(text.lines().map(str::trim)) {
            let error = |kind| KeyError { line, kind };
            match split_word(text) {
                ("", _) => {}
                (comment, _) if comment.starts_with('#') => {}
                ("auth", numbers) => {
                    if let Some(first) = &auth {
                        return Err(error(ErrorKind::DuplicateAuth(first.line)));
                    }
                    let (signer, others) = split_word(numbers);
                    let signer = parse_number(signer).map_err(error)?;
                    let others: Result<_, _> = others.split_whitespace().map(parse_number).collect();
                    auth = Some(AuthLine { line, signer, others: others.map_err(error)? });
                }
                (number, rest) => {
                    let key = Key::parse(line, number, rest).map_err(error)?;
                    if let Some(first) = keys.iter().find(|first| first.number == key.number) {
                        return Err(error(ErrorKind::DuplicateKey(key.number, first.line)));
                    }
                    keys.push(key);
                }
            }
        }

        let Some(AuthLine { line, signer, others }) = auth else {
            let line = keys.first().map_or(1, |key| key.line);
            return Err(KeyError { line, kind: ErrorKind::MissingAuth });
        };
        let find = |number| {
            let key = keys.iter().find(|key| key.number == number);
            key.ok_or(KeyError { line, kind: ErrorKind::UnknownKey(number) })
        };
        let signer = find(signer)?.clone();
        for number in others {
            find(number)?;
        }
        Ok(Self { signer, keys })
    }

    /// The key with which this node signs its messages to peers.
    #[must_use]
    pub const fn signer(&self) -> &Key {
        &self.signer
    }

    /// The keys that are accepted from peers, including the signing key.
    #[must_use]
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// One warning for each secret that can be guessed.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let short = self.keys.iter().filter(|key| key.secret.len() < MIN_SECRET);
        let warning = |Key { number, line, .. }: &Key| {
            format!(
                "line {line}: the secret of key {number} is shorter than {MIN_SECRET} bytes; \
                 use the output of `head -c 32 /dev/urandom | base64`"
            )
        };
        short.map(warning).collect()
    }
}

/// Splits a line of the keys file into its first word and the rest.
fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn parse_number(text: &str) -> Result<u8, ErrorKind> {
    text.parse().ok().filter(|number| (1..=15).contains(number)).ok_or(ErrorKind::InvalidNumber)
}

/// Why a file of keys is invalid. It quotes only numbers from the file, because any other word may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {kind}; {}", kind.help())]
pub struct KeyError {
    line: usize,
    kind: ErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum ErrorKind {
    #[error("it is neither `auth NUMBER` nor `NUMBER METHOD SECRET`")]
    Syntax,
    #[error("the number of a key has to be from 1 to 15")]
    InvalidNumber,
    #[error("the method `crc` has no secret, so anybody can sign with it")]
    Crc(u8),
    #[error("the method `md5` is obsolete")]
    Md5(u8),
    #[error("the method of key {0} is neither sha256 nor sha1")]
    UnknownMethod(u8),
    #[error("key {0} has no secret")]
    MissingSecret(u8),
    #[error("key {0} is already on line {1}")]
    DuplicateKey(u8, usize),
    #[error("line {0} already selects the key that signs")]
    DuplicateAuth(usize),
    #[error("no line selects the key that signs")]
    MissingAuth,
    #[error("there is no key {0}")]
    UnknownKey(u8),
}

impl ErrorKind {
    fn help(&self) -> String {
        match self {
            Self::Syntax => "write one of them, or # before a comment".into(),
            Self::InvalidNumber => "write one".into(),
            Self::Crc(key) | Self::Md5(key) | Self::UnknownMethod(key) => {
                format!("write `{key} sha256 SECRET`")
            }
            Self::MissingSecret(_) => "write it after the method".into(),
            Self::DuplicateKey(..) => "give this one another number".into(),
            Self::DuplicateAuth(_) => "remove one of the two lines".into(),
            Self::MissingAuth => "add `auth NUMBER`".into(),
            Self::UnknownKey(key) => format!("add `{key} sha256 SECRET`, or select another key"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The keys file is no small text file: the cause, and the remedy.
    #[error("{0}; {1}")]
    Unsuitable(&'static str, &'static str),
    #[error("it belongs to user {0}; run `chown {1}` on it")]
    Owner(u32, u32),
    #[error("its mode is {0:04o}, so users other than its owner can access it; run `chmod 600` on it")]
    Mode(u32),
    #[error(transparent)]
    Keys(#[from] KeyError),
}

impl ReadError {
    /// The cause and the remedy if the keys file is wrong for any user. `None` if only this user cannot use the file.
    #[must_use]
    pub fn fault(&self) -> Option<(String, String)> {
        match self {
            Self::Unsuitable(cause, help) => Some(((*cause).into(), (*help).into())),
            Self::Keys(KeyError { line, kind }) => Some((format!("line {line}: {kind}"), kind.help())),
            Self::Io(_) | Self::Owner(..) | Self::Mode(_) => None,
        }
    }
}

/// Returns the bytes of a keys file. The file has to belong to the user `owner`, and be inaccessible to all other users.
#[cfg(feature = "io")]
pub fn read(path: &std::path::Path, owner: u32) -> Result<Vec<u8>, ReadError> {
    use std::io::Read as _;
    use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

    const MAX_SIZE: u64 = 64 * 1024;

    // Without O_NONBLOCK, opening a named pipe waits for a writer.
    let file = std::fs::OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(ReadError::Unsuitable("it is not a regular file", "write the keys to one"));
    }
    if metadata.uid() != owner {
        return Err(ReadError::Owner(metadata.uid(), owner));
    }
    let mode = metadata.mode() & 0o7777;
    if mode & 0o077 != 0 {
        return Err(ReadError::Mode(mode));
    }

    let mut bytes = Vec::new();
    let size = file.take(MAX_SIZE + 1).read_to_end(&mut bytes)?;
    if size as u64 > MAX_SIZE {
        return Err(ReadError::Unsuitable(
            "it is larger than 64 KiB, so it does not contain keys",
            "name another file",
        ));
    }
    Ok(bytes)
}

/// An HMAC with its key.
#[derive(Clone)]
pub struct Mac(Keyed);

#[derive(Clone)]
enum Keyed {
    /// On processors without SHA instructions, ring's assembly code is faster than the crate `sha2`.
    #[cfg(feature = "io")]
    Sha256(ring::hmac::Key),
    #[cfg(not(feature = "io"))]
    Sha256(Hmac<sha2::Sha256>),
    Sha1(Hmac<Sha1>),
}

impl Mac {
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "HMAC takes a key of any length")]
    pub fn new(method: Method, key: &[u8]) -> Self {
        let any = "HMAC takes a key of any length";
        Self(match method {
            #[cfg(feature = "io")]
            Method::Sha256 => Keyed::Sha256(ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key)),
            #[cfg(not(feature = "io"))]
            Method::Sha256 => Keyed::Sha256(Hmac::new_from_slice(key).expect(any)),
            Method::Sha1 => Keyed::Sha1(Hmac::new_from_slice(key).expect(any)),
        })
    }

    /// Returns the authentication code: 32 bytes with SHA-256, 20 with SHA-1.
    #[must_use]
    pub fn sign(&self, bytes: &[u8]) -> Vec<u8> {
        match &self.0 {
            #[cfg(feature = "io")]
            Keyed::Sha256(key) => ring::hmac::sign(key, bytes).as_ref().to_vec(),
            #[cfg(not(feature = "io"))]
            Keyed::Sha256(mac) => mac.clone().chain_update(bytes).finalize().into_bytes().to_vec(),
            Keyed::Sha1(mac) => mac.clone().chain_update(bytes).finalize().into_bytes().to_vec(),
        }
    }

    /// The length of an authentication code in bytes.
    #[cfg(feature = "io")]
    pub(crate) const fn size(&self) -> usize {
        match self.0 {
            Keyed::Sha256(_) => 32,
            Keyed::Sha1(_) => 20,
        }
    }

    /// Verifies the authentication code of `bytes`, comparing in constant time.
    #[must_use]
    pub fn verify(&self, bytes: &[u8], code: &[u8]) -> bool {
        match &self.0 {
            #[cfg(feature = "io")]
            Keyed::Sha256(key) => ring::hmac::verify(key, bytes, code).is_ok(),
            #[cfg(not(feature = "io"))]
            Keyed::Sha256(mac) => mac.clone().chain_update(bytes).verify_slice(code).is_ok(),
            Keyed::Sha1(mac) => mac.clone().chain_update(bytes).verify_slice(code).is_ok(),
        }
    }
}

/// Keeps the key out of debug output.
impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.0 {
            Keyed::Sha256(_) => "HMAC-SHA-256",
            Keyed::Sha1(_) => "HMAC-SHA-1",
        };
        f.write_str(name)
    }
}
