//! Keeps the daemon in memory, so that heartbeats and takeovers need no page from a disk.
//!
//! The daemon locks its program and its libraries in memory, and reads them once.

use std::ffi::c_void;
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::{fs, io};

use nix::libc;
use nix::sys::mman::{MlockAllFlags, mlock, mlockall};
use support::threads;

/// Locks the pages that are in use, and starts a thread that reads and locks the rest of the program and its libraries. A standby has never
/// run the code of a takeover, and its disk can hang when it needs that code.
pub(super) fn lock_memory() -> nix::Result<()> {
    // Without `MCL_ONFAULT`, each thread would occupy its whole stack.
    let on_fault = MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT);
    mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault)?;

    // A slow disk must not delay the first heartbeat, which renews the leases of the previous process.
    let started = threads::spawn("preload", || lock_files().unwrap_or_else(warn));
    if let Err(error) = started {
        warn(error);
    }
    Ok(())
}

#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `unwrap_or_else`")]
fn warn(error: io::Error) {
    tracing::warn!(%error, "the program cannot be kept in memory, so a takeover may have to wait for the disk");
}

#[expect(unsafe_code, reason = "nix has no safe function for this")]
fn lock_files() -> io::Result<()> {
    let maps = fs::read("/proc/self/maps")?;
    let mut result = Ok(());
    for range in String::from_utf8_lossy(&maps).lines().filter_map(mapped_file) {
        let Some(start) = NonNull::<c_void>::new(ptr::without_provenance_mut(range.start)) else { continue };
        // SAFETY: `mlock` changes no content, and fails if the range is not mapped any more.
        let locked = unsafe { mlock(start, range.len()) };
        result = result.and(locked);
    }
    Ok(result?)
}

/// The addresses in a line of `/proc/self/maps`, if they are a readable and private mapping of a file. Source: `proc_pid_maps(5)`.
fn mapped_file(line: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let permissions = fields.next()?;
    let path = fields.nth(3)?;
    if !path.starts_with('/') || !permissions.starts_with('r') || !permissions.ends_with('p') {
        return None;
    }
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_and_data_of_files_are_read() {
        let table = [
            ("5500-5a00 r-xp 00400000 fe:00 131 /usr/sbin/lvsd", Some(0x5500..0x5a00)),
            ("5a00-5b00 rw-p 00900000 fe:00 131 /opt/load balancer/lvsd (deleted)", Some(0x5a00..0x5b00)),
            ("7000-7100 ---p 00010000 fe:00 140 /usr/lib/libc.so.6", None),
            ("7100-7200 rw-s 00000000 00:0e 1040 anon_inode:bpf-map", None),
            ("7200-7400 rw-p 00000000 00:00 0 ", None),
            ("7f00-7f80 rw-p 00000000 00:00 0 [stack]", None),
        ];
        for (line, expected) in table {
            assert_eq!(mapped_file(line), expected, "{line}");
        }
    }
}
