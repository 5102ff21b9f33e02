//! Values that must not be printed by accident.

use std::fmt;
use std::path::{Path, PathBuf};

/// A password, a token, or a value that contains one. It has neither `Display` nor `Serialize`, and `Debug` hides the value.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Secret<T = String> {
    value: T,
    file: Option<PathBuf>,
}

impl<T> Secret<T> {
    /// Wraps a secret that was given directly, rather than read from a separate file.
    pub const fn new(value: T) -> Self {
        Self { value, file: None }
    }

    /// A secret that was read from `file`.
    pub const fn from_file(value: T, file: PathBuf) -> Self {
        Self { value, file: Some(file) }
    }

    /// The secret in clear, for the code that sends it.
    pub const fn expose(&self) -> &T {
        &self.value
    }

    /// The file that holds only this secret.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Converts the secret's value, and keeps the path of the file that it came from.
    pub fn map<U>(&self, convert: impl FnOnce(&T) -> U) -> Secret<U> {
        Secret { value: convert(&self.value), file: self.file.clone() }
    }
}

impl<T> From<T> for Secret<T> {
    fn from(value: T) -> Self {
        Self::new(value)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self::new(text.to_owned())
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}
