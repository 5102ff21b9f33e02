//! Returns free memory to the kernel.

use std::mem::MaybeUninit;
use std::ptr::NonNull;

use nix::sys::mman::{MmapAdvise, madvise};
use nix::sys::prctl;
use nix::unistd::{SysconfVar, sysconf};

/// In pages. Smaller gaps stay, and so does one page of each block.
const BLOCK: usize = 16;
/// So many more resident pages are worth a search for gaps.
const GROWTH: usize = 128;
/// Freeing memory also leaves gaps, but nothing shows it. So there is a search in at least one of so many calls.
const MAX_CALLS: u8 = 10;

/// The allocator returns only the end of its heap, but a reload or a large answer leaves gaps of megabytes.
#[derive(Debug, Default)]
pub struct Trimmer {
    /// The resident pages after the last search.
    resident: usize,
    /// The calls since then.
    calls: u8,
}

impl Trimmer {
    /// Returns the gaps if the process has grown, and from time to time. Memory that a cluster has locked stays.
    pub fn trim(&mut self) {
        self.calls += 1;
        if self.calls == MAX_CALLS
            || Pages::read().is_some_and(|pages| pages.resident > self.resident + GROWTH)
        {
            discard_gaps();
            *self = Self { resident: Pages::read().map_or(0, |pages| pages.resident), calls: 0 };
        }
    }
}

/// With transparent huge pages, the kernel would fill the gaps again, and also the stacks of threads. Programs inherit this setting.
pub fn use_small_pages() {
    // A failure costs only memory.
    let _ = prctl::set_thp_disable(true);
}

/// The size of this process, see `proc_pid_statm(5)`.
struct Pages {
    mapped: usize,
    /// Without those of files.
    resident: usize,
}

impl Pages {
    fn read() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/self/statm").ok()?;
        let mut fields = text.split(' ').map_while(|field| field.parse::<usize>().ok());
        Some(Self { mapped: fields.next()?, resident: fields.next()?.checked_sub(fields.next()?)? })
    }
}

/// Allocates the gaps, discards their pages, and frees them again.
fn discard_gaps() -> Option<()> {
    let page = usize::try_from(sysconf(SysconfVar::PAGE_SIZE).ok()??).ok()?;
    let Pages { mapped, resident } = Pages::read()?;
    let mut blocks = Vec::with_capacity(resident / BLOCK);
    // The heap grows when no gap is left. That leaves another gap, so only the first limit keeps it from growing with each call.
    while blocks.len() < resident / BLOCK && Pages::read()?.mapped <= mapped {
        let mut block = Box::new_uninit_slice(BLOCK * page);
        discard(&mut block, page)?;
        blocks.push(block);
    }
    Some(())
}

#[expect(unsafe_code, reason = "there is no safe `madvise`")]
fn discard(block: &mut [MaybeUninit<u8>], page: usize) -> Option<()> {
    let start = block.as_ptr().align_offset(page);
    let aligned = block.get_mut(start..)?;
    let length = aligned.len() / page * page;
    // SAFETY: these whole pages are part of the block, which is borrowed exclusively and may have any content.
    unsafe { madvise(NonNull::from(aligned).cast(), length, MmapAdvise::MADV_DONTNEED) }.ok()
}
