//! Small file systems for state directories, which can be full, read-only or frozen.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::director::Director;
use crate::network::Node;

/// Unmounted when dropped.
pub struct Disk {
    pub path: PathBuf,
    node: Node,
}

impl Disk {
    pub fn new(node: &Node) -> Self {
        let disk = Self::unmounted(node, "state");
        disk.mount_memory("size=2m");
        disk
    }

    /// A file system in memory cannot be frozen.
    pub fn ext4(node: &Node) -> Self {
        let disk = Self::unmounted(node, "state");
        let script = "modprobe loop; mkfs.ext4 -q -O ^metadata_csum $0.img 4M && mount -o loop $0.img $0";
        node.run(["sh", "-c", script, disk.path.to_str().unwrap()]);
        disk
    }

    /// Stands for `/run/lvsd`.
    pub fn runtime(node: &Node) -> Self {
        let disk = Self::unmounted(node, "run");
        disk.mount_memory("size=1m");
        disk
    }

    pub(crate) fn unmounted(node: &Node, name: &str) -> Self {
        let path = node.directory().join(name);
        fs::create_dir(&path).expect("a directory");
        Self { path, node: node.clone() }
    }

    fn mount_memory(&self, size: &str) {
        mount(Some("disk"), &self.path, Some("tmpfs"), MsFlags::empty(), Some(size)).expect("a file system");
    }

    pub fn give_to(&self, director: &mut Director) {
        director.set_env("STATE_DIRECTORY", &self.path);
    }

    /// Writes until no space is left.
    pub fn fill(&self) {
        let mut filler = File::create(self.path.join("filler")).expect("a file");
        while filler.write_all(&[0; 4096]).is_ok() {}
    }

    pub fn make_space(&self) {
        fs::remove_file(self.path.join("filler")).expect("the filler file exists");
    }

    pub fn set_read_only(&self, is_read_only: bool) {
        let flags = MsFlags::MS_REMOUNT | if is_read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
        mount(None::<&str>, &self.path, None::<&str>, flags, None::<&str>)
            .expect("no file is open for writing");
    }

    /// All writes block until the result is dropped. A process with such a write cannot end.
    #[must_use]
    pub fn freeze(&self) -> Frozen<'_> {
        self.node.run(["fsfreeze", "--freeze", self.path.to_str().unwrap()]);
        Frozen(self)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The daemon may still have open files there.
        let _ = umount2(&self.path, MntFlags::MNT_DETACH);
    }
}

pub struct Frozen<'a>(&'a Disk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        drop(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0.path).status());
    }
}
