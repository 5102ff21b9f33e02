//! The bytes that a check sends.

use std::borrow::Cow;

use crate::Secret;

/// The bytes that a check sends, which may contain credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Payload {
    /// The parts of a health check's payload that are concatenated for sending. A password from a file is a part of its own.
    pub parts: Vec<Secret<Vec<u8>>>,
    /// Whether the files from which parts of a check's payload are read contain hexadecimal digits instead of text.
    pub is_hexadecimal: bool,
}

impl Payload {
    /// The concatenated payload, secrets included, for the code that sends it.
    #[must_use]
    pub fn expose(&self) -> Cow<'_, [u8]> {
        match self.parts.as_slice() {
            [only] => only.expose().into(),
            parts => parts.iter().flat_map(Secret::expose).copied().collect(),
        }
    }

    /// Whether a part of a check's payload, such as a password, was read from a separate file.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.parts.iter().any(|part| part.file().is_some())
    }
}

impl<T: AsRef<[u8]> + ?Sized> From<&T> for Payload {
    fn from(bytes: &T) -> Self {
        let bytes = Some(bytes.as_ref().to_vec()).filter(|bytes| !bytes.is_empty());
        Self { parts: bytes.into_iter().map(Secret::new).collect(), is_hexadecimal: false }
    }
}
