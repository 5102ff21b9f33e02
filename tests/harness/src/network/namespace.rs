//! A network namespace, which the kernel deletes when its value is dropped or the process ends.

use std::{
    fs::{self, File},
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::MetadataExt,
    },
    thread,
};

use nix::sched::{CloneFlags, setns, unshare};

use super::rtnl::Rtnl;

pub struct Namespace {
    handle: File,
    pub rtnl: Rtnl,
}

impl Namespace {
    pub fn new() -> Self {
        let made = thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a new network namespace");
            let handle = current();
            // The kernel gives it the number of a former one, for which a killed lvsd may have left leases.
            let number = handle.metadata().expect("the namespace's number").ino();
            let _ = fs::remove_dir_all(format!("/sys/fs/bpf/lvsd/{number}"));
            let rtnl = Rtnl::new();
            rtnl.set_up("lo");
            Self { handle, rtnl }
        });
        made.join().expect("the thread that makes a namespace")
    }

    /// Runs a closure in the namespace. Sockets and processes that it creates stay there.
    ///
    /// The calling thread itself changes its namespace. In an emulated guest, starting a thread takes longer than most closures.
    pub fn enter<T>(&self, inside: impl FnOnce() -> T) -> T {
        let _former = FormerNamespace(current());
        setns(&self.handle, CloneFlags::CLONE_NEWNET).expect("entering a namespace");
        inside()
    }

    /// Sets a sysctl below `net`, written with slashes: `ipv4/ip_forward`.
    pub fn set_sysctl(&self, name: &str, value: &str) {
        self.enter(|| fs::write(format!("/proc/sys/net/{name}"), value))
            .unwrap_or_else(|error| panic!("net/{name} = {value}: {error}"));
    }

    pub fn sysctl(&self, name: &str) -> Option<String> {
        let value = self.enter(|| fs::read_to_string(format!("/proc/sys/net/{name}"))).ok()?;
        Some(value.trim_end().to_owned())
    }
}

/// The namespace to which the thread returns when this is dropped, also after a panic.
struct FormerNamespace(File);

impl Drop for FormerNamespace {
    fn drop(&mut self) {
        setns(&self.0, CloneFlags::CLONE_NEWNET).expect("leaving a namespace");
    }
}

/// Opens the namespace of the calling thread.
fn current() -> File {
    File::open("/proc/thread-self/ns/net").expect("the handle of a namespace")
}

impl AsRawFd for Namespace {
    fn as_raw_fd(&self) -> RawFd {
        self.handle.as_raw_fd()
    }
}
