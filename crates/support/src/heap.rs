//! The program's allocator, and the return of unused memory to the kernel.

mod allocator;

use std::mem::MaybeUninit;
use std::ptr::NonNull;

use nix::sys::mman::{MmapAdvise, madvise};
use nix::sys::prctl;
use nix::unistd::{SysconfVar, sysconf};

pub use allocator::{Allocator, allocate_first};

/// The size in pages of the blocks that fill gaps in the heap. Smaller gaps stay resident, and so does one page of each block.
const BLOCK: usize = 16;
/// The growth in resident pages that triggers a search for gaps in the heap.
const GROWTH: usize = 128;
/// The maximum number of `trim` calls between two searches for gaps in the heap. Freeing memory also leaves gaps, without changing the
/// resident size.
const MAX_CALLS: u8 = 10;

/// Returns free gaps inside the heap to the kernel. The allocator returns only the end of its heap, but a reload or a large answer leaves
/// gaps of megabytes.
#[derive(Debug, Default)]
pub struct Trimmer {
    /// The process's resident pages after the last search for gaps in the heap.
    resident: usize,
    /// The number of `trim` calls since the last search for gaps in the heap.
    calls: u8,
}

impl Trimmer {
    /// Returns the heap's gaps to the kernel if the process has grown, and from time to time. Memory locked by the cluster thread stays.
    pub fn trim(&mut self) {
        self.calls += 1;
        if self.calls == MAX_CALLS
            || Pages::read().is_some_and(|pages| pages.resident > self.resident + GROWTH)
        {
            self.trim_now();
        }
    }

    /// Returns the heap's gaps to the kernel, even if the process has not grown.
    pub fn trim_now(&mut self) {
        discard_gaps();
        *self = Self { resident: Pages::read().map_or(0, |pages| pages.resident), calls: 0 };
    }
}

/// Disables transparent huge pages, with which the kernel would refill the heap's gaps and fill thread stacks. Child processes inherit this
/// setting.
pub fn use_small_pages() {
    // Failing to disable transparent huge pages only costs memory.
    let _ = prctl::set_thp_disable(true);
}

/// Removes the program's code from the resident set, until the code runs again. The kernel maps 64 kB around each function that runs, and
/// most functions of a start or reload are not needed afterwards. Their pages remain as ordinary page cache. Locked memory stays mapped.
#[expect(unsafe_code, reason = "there is no safe `madvise`")]
pub fn release_code() {
    let Some((start, length)) = code_mapping() else { return };
    // SAFETY: the mapping is read-only and has the content of its file, from which the kernel maps each page again on demand.
    let _ = unsafe { madvise(start.cast(), length, MmapAdvise::MADV_DONTNEED) };
}

/// The start and length of the mapping with the program's code, if a file backs that mapping. See `proc_pid_maps(5)`.
fn code_mapping() -> Option<(NonNull<()>, usize)> {
    let function = release_code as *mut ();
    let maps = std::fs::read_to_string("/proc/self/maps").ok()?;
    maps.lines().find_map(|line| {
        let fields: Vec<_> = line.split(' ').collect();
        let [addresses, "r-xp", _offset, _device, inode, ..] = fields[..] else {
            return None;
        };
        let (start, end) = addresses.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        let is_anonymous = inode == "0";
        if is_anonymous || !range.contains(&function.addr()) {
            return None;
        }
        let pointer = NonNull::new(function.with_addr(range.start))?;
        Some((pointer, range.len()))
    })
}

/// The memory use of this process in pages, see `proc_pid_statm(5)`.
struct Pages {
    mapped: usize,
    /// The resident pages, excluding file-backed pages.
    resident: usize,
}

impl Pages {
    fn read() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/self/statm").ok()?;
        let mut fields = text.split(' ').map_while(|field| field.parse::<usize>().ok());
        let mapped = fields.next()?;
        let resident = fields.next()?;
        let file_backed = fields.next()?;
        Some(Self { mapped, resident: resident.checked_sub(file_backed)? })
    }
}

/// Returns the heap's free gaps to the kernel: allocates them, discards their pages, and frees them again.
fn discard_gaps() -> Option<()> {
    let page = usize::try_from(sysconf(SysconfVar::PAGE_SIZE).ok()??).ok()?;
    let Pages { mapped, resident } = Pages::read()?;
    let mut blocks = Vec::with_capacity(resident / BLOCK);
    // The heap grows when no gap is left. That leaves another gap, so only the limit on the number of blocks keeps the heap from growing
    // with each call.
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
