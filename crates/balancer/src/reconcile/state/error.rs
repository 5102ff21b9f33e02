//! Why the state directory cannot be used.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("another lvsd is running: it holds {0}")]
    Busy(PathBuf),
    #[error("cannot {attempt} {path}: {cause}", path = path.display())]
    Io { attempt: &'static str, path: PathBuf, cause: io::Error },
}

impl StoreError {
    pub(super) fn io(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { attempt, path: path.to_owned(), cause }
    }
}
