#![no_main]

use std::alloc::System;

/// An allocation beyond 2 MiB in all ends the program, also if a leak over many inputs has caused it. A server sends up to 4 MiB.
#[global_allocator]
static ALLOCATOR: cap::Cap<System> = cap::Cap::new(System, 2 << 20);

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    mutation::answers::check(input);
});
