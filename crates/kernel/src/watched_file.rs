//! Detects changes of small files in `/proc`, of which the kernel does not notify.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// A file and its original content. The file stays open, since looking its path up takes longer than reading it.
pub(super) struct WatchedFile {
    file: File,
    content: Vec<u8>,
}

impl WatchedFile {
    pub(super) fn open(path: impl AsRef<Path>) -> Option<Self> {
        let mut file = File::open(path).ok()?;
        let mut content = Vec::new();
        file.read_to_end(&mut content).ok()?;
        Some(Self { file, content })
    }

    /// Whether the file still exists, and has the content with which it was opened.
    pub(super) fn is_unchanged(&self) -> bool {
        let mut buffer = vec![0; self.content.len() + 1];
        self.file.read_at(&mut buffer, 0).is_ok_and(|length| buffer.get(..length) == Some(&self.content))
    }
}
