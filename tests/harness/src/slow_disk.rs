//! A file system on a block device whose writes can be slow, or that can hang. The device mapper's target `delay` provides both.

use std::ops::Deref;
use std::process::{self, Command};
use std::time::Duration;

use crate::disk::Disk;
use crate::network::Node;

/// Unmounted when dropped.
pub struct SlowDisk {
    file_system: Disk,
    /// The name of the mapped device.
    name: String,
    loop_device: String,
    sectors: u64,
}

impl SlowDisk {
    /// A disk for a state directory. It is fast until [`set_sync_time`](Self::set_sync_time).
    pub fn new(node: &Node) -> Self {
        Self::with_size(node, 4)
    }

    pub fn with_size(node: &Node, mebibytes: u64) -> Self {
        let file_system = Disk::unmounted(node, "disk");
        let image = format!("{}.img", file_system.path.display());
        node.run(["modprobe", "--all", "loop", "dm-delay"]);
        node.run([
            "mkfs.ext4",
            "-q",
            "-b",
            "4096",
            "-O",
            "^metadata_csum,^has_journal",
            &image,
            &format!("{mebibytes}M"),
        ]);
        let loop_device = node.run(["losetup", "--find", "--show", &image]).trim().to_owned();

        let name = format!("{}-{}", node.name(), process::id());
        let disk = Self { file_system, name, loop_device, sectors: mebibytes * 2048 };
        disk.dmsetup(&["create", "--table", &disk.table(Duration::ZERO)]);
        disk.dmsetup(&["mknodes"]);
        let device = format!("/dev/mapper/{}", disk.name);
        node.run(["mount", &device, disk.path.to_str().unwrap()]);
        disk
    }

    /// Makes each `fdatasync` of a changed block take this long. It consists of a write and a flush, which are both delayed.
    pub fn set_sync_time(&self, time: Duration) {
        self.dmsetup(&["reload", "--table", &self.table(time / 2)]);
        self.resume();
    }

    /// All reads and writes block until [`resume`](Self::resume). A process that waits for them cannot end.
    pub fn hang(&self) {
        self.dmsetup(&["suspend", "--nolockfs"]);
    }

    pub fn resume(&self) {
        self.dmsetup(&["resume", "--nolockfs"]);
    }

    fn table(&self, write_delay: Duration) -> String {
        let Self { loop_device, sectors, .. } = self;
        format!("0 {sectors} delay {loop_device} 0 0 {loop_device} 0 {}", write_delay.as_millis())
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("dmsetup");
        // The guest has no udev, for which dmsetup would wait.
        command.env("DM_DISABLE_UDEV", "1").args(arguments).arg(&self.name);
        command
    }

    fn dmsetup(&self, arguments: &[&str]) {
        let output = self.command(arguments).output().expect("dmsetup is installed");
        assert!(output.status.success(), "dmsetup {arguments:?}: {output:?}");
    }
}

impl Deref for SlowDisk {
    type Target = Disk;

    fn deref(&self) -> &Disk {
        &self.file_system
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        drop(self.command(&["resume", "--nolockfs"]).output());
        // The daemon may still have open files there. The kernel removes both devices after their last use.
        drop(self.command(&["remove", "--deferred"]).output());
        drop(Command::new("losetup").args(["--detach", &self.loop_device]).output());
    }
}
