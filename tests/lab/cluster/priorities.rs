//! A real-time thread does not wait until the scheduler chooses the ordinary thread that holds the allocator's lock.

use std::alloc::{GlobalAlloc as _, Layout};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use harness::wait::until;
use lvsd::support::heap::{Allocator, allocate_first};
use nix::unistd::{Pid, gettid};

static ALLOCATOR: Allocator = Allocator::new();

/// The allocator holds its lock while it clears the block.
#[expect(unsafe_code, reason = "the test calls an allocator")]
fn allocate_and_free(bytes: usize) {
    let layout = Layout::array::<u8>(bytes).unwrap();
    // SAFETY: the layout is not empty, and the block is freed with the same layout.
    unsafe {
        let block = ALLOCATOR.alloc_zeroed(layout);
        assert!(!block.is_null());
        ALLOCATOR.dealloc(block, layout);
    }
}

/// Repeats `work` in a new thread until the test's process ends.
fn repeat(work: fn()) -> Pid {
    let (sender, id) = mpsc::channel();
    thread::spawn(move || {
        sender.send(gettid()).unwrap();
        loop {
            work();
        }
    });
    id.recv().unwrap()
}

fn set_realtime_priority(thread: Pid, priority: &str) {
    let status = Command::new("chrt").args(["--rr", "--pid", priority, &thread.to_string()]).status();
    assert!(status.unwrap().success());
}

/// Field 18 of `proc_pid_stat(5)` is negative for a real-time priority, including an inherited one.
fn runs_in_real_time(thread: Pid) -> bool {
    let fields = fs::read_to_string(format!("/proc/self/task/{thread}/stat")).unwrap();
    fields.split(' ').nth(17).unwrap().starts_with('-')
}

#[test]
fn a_thread_that_allocates_inherits_the_priority_of_the_thread_that_waits() {
    let holder = repeat(|| allocate_and_free(16 << 20));
    let waiter = repeat(|| {
        allocate_first();
        allocate_and_free(1);
        thread::sleep(Duration::from_millis(1));
    });
    assert!(!runs_in_real_time(holder));
    set_realtime_priority(gettid(), "2");
    set_realtime_priority(waiter, "1");
    until("the holder has the priority of the waiter", || runs_in_real_time(holder));
}
