//! Replaces `lvsd.toml` without a revision, for the files of `lvsd cluster init` and `recover`, which only a restart can load.

use std::path::Path;

use failover::cib::Cib;

use super::config_file::{ConfigFile, FormerFile};
use super::{Rollout, document, storage};

impl Rollout {
    /// Replaces `lvsd.toml` without loading it. `prepare` runs once the file is known to be writable, in the thread for the disk.
    pub(crate) async fn write_for_restart(
        &self,
        text: Vec<u8>,
        prepare: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<()> {
        let path = self.0.path.clone();
        let written = self.0.disk.run(move |_| {
            let file = ConfigFile::at(&path);
            file.test(&text)?;
            prepare()?;
            file.replace(&text, FormerFile::Discard)
        });
        written.await
    }
}

/// Removes the revision from a CIB and from the state directory, so that the next active file becomes a version. The history stays.
pub(crate) fn forget_revision(state_directory: &Path, cib: &mut Cib) -> anyhow::Result<()> {
    cib.set_extension(document::KEY, None);
    storage::forget_follower(state_directory)
}
