//! lvsd: a director for Linux Virtual Server.

use std::process::ExitCode;

/// Faster than the allocator of musl, which also has one lock for all threads. Unlike mimalloc, it returns memory to the kernel although
/// lvsd has locked it.
#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

fn main() -> ExitCode {
    let status = lvsd::cli::main(std::env::args_os());
    lvsd::support::log::flush();
    status
}
