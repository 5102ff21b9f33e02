//! dlmalloc behind a lock that a real-time thread gets quickly.
//!
//! On a busy machine, a thread can lose its processor for a long time while it allocates. With an ordinary lock, heartbeats would wait that
//! long too. With priority inheritance, the kernel runs the holder at the priority of the waiting thread.

#![expect(unsafe_code, reason = "an allocator handles raw memory, and nix has no futexes")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::{Cell, UnsafeCell};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering, fence};
use std::time::Duration;
use std::{ptr, thread};

use dlmalloc::Dlmalloc;
use nix::libc;
use nix::unistd::gettid;

use crate::threads;

/// The pause between attempts to lock if the kernel lacks `CONFIG_FUTEX_PI`.
const PAUSE: Duration = Duration::from_micros(100);

thread_local! {
    /// The kernel's id of this thread, or 0 before its first allocation.
    static THREAD_ID: Cell<u32> = const { Cell::new(0) };
    static IS_REALTIME: Cell<bool> = const { Cell::new(false) };
}

/// Lets the calling thread, which has a real-time priority, allocate before the ordinary threads that wait.
pub fn allocate_first() {
    IS_REALTIME.set(true);
}

pub struct Allocator {
    /// Ordinary threads take this lock first. The kernel passes a contended [`InheritingLock`] from waiter to waiter, which would cost busy
    /// threads a context switch for each allocation.
    turn: Mutex<()>,
    lock: InheritingLock,
    heap: UnsafeCell<Dlmalloc>,
}

// SAFETY: `heap` can move between threads, and only the holder of `lock` uses it.
unsafe impl Sync for Allocator {}

impl Allocator {
    #[must_use]
    pub const fn new() -> Self {
        Self {
            turn: Mutex::new(()),
            lock: InheritingLock(AtomicU32::new(0)),
            heap: UnsafeCell::new(Dlmalloc::new()),
        }
    }

    #[inline]
    fn with_heap<T>(&self, work: impl FnOnce(&mut Dlmalloc) -> T) -> T {
        let _turn = (!IS_REALTIME.get()).then(|| threads::lock(&self.turn));
        let thread = thread_id();
        self.lock.acquire(thread);
        // SAFETY: this thread holds the lock, and dlmalloc does not call the global allocator.
        let result = work(unsafe { &mut *self.heap.get() });
        self.lock.release(thread);
        result
    }
}

impl Default for Allocator {
    fn default() -> Self {
        Self::new()
    }
}

// SAFETY: each function calls the function of dlmalloc that has the same contract.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller gives a valid layout.
        self.with_heap(|heap| unsafe { heap.malloc(layout.size(), layout.align()) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller gives a valid layout.
        self.with_heap(|heap| unsafe { heap.calloc(layout.size(), layout.align()) })
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller has this block from this allocator, with this layout.
        self.with_heap(|heap| unsafe { heap.free(block, layout.size(), layout.align()) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller has this block from this allocator, with this layout.
        self.with_heap(|heap| unsafe { heap.realloc(block, layout.size(), layout.align(), new_size) })
    }
}

#[inline]
fn thread_id() -> u32 {
    if THREAD_ID.get() == 0 {
        THREAD_ID.set(gettid().as_raw().cast_unsigned());
    }
    THREAD_ID.get()
}

/// A futex with priority inheritance, see futex(2). Its value is 0 or the id of its holder, to which the kernel adds a bit for waiters.
struct InheritingLock(AtomicU32);

impl InheritingLock {
    #[inline]
    fn acquire(&self, thread: u32) {
        while self.0.compare_exchange(0, thread, Ordering::Acquire, Ordering::Relaxed).is_err() {
            let is_acquired = self.futex(libc::FUTEX_LOCK_PI);
            if is_acquired {
                fence(Ordering::Acquire);
                return;
            }
            thread::sleep(PAUSE);
        }
    }

    #[inline]
    fn release(&self, thread: u32) {
        let has_waiters = self.0.compare_exchange(thread, 0, Ordering::Release, Ordering::Relaxed).is_err();
        if has_waiters {
            fence(Ordering::Release);
            self.futex(libc::FUTEX_UNLOCK_PI);
        }
    }

    /// Returns whether the operation has succeeded.
    #[cold]
    fn futex(&self, operation: libc::c_int) -> bool {
        let operation = operation | libc::FUTEX_PRIVATE_FLAG;
        let no_timeout = ptr::null::<libc::timespec>();
        // SAFETY: the kernel accesses only the futex, atomically, and that outlives the call.
        unsafe { libc::syscall(libc::SYS_futex, self.0.as_ptr(), operation, 0, no_timeout) == 0 }
    }
}
