//! The program lvsd: the command line, which also starts the daemon of the library.

mod cli;

use std::process::ExitCode;

use lvsd::support::heap::Allocator;

/// dlmalloc is faster than musl's allocator, although both use a single global lock. Unlike mimalloc, it returns memory to the kernel even
/// though lvsd has locked its pages.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator::new();

fn main() -> ExitCode {
    let status = cli::main(std::env::args_os());
    support::log::flush();
    status
}
