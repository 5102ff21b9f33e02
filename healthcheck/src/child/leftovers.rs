//! The output of a program that has ended, but may have left a server running.
//!
//! Such a server often inherits the pipe. It would get SIGPIPE if the reader went away, so a `cat` reads the pipe for as long as the server
//! runs, also after the end of lvsd.

use std::io::{self, PipeReader, Read as _};
use std::process::Stdio;

use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;
use tokio::task::spawn_blocking;

use super::MAX_OUTPUT;

/// Appends what the pipe holds now to `kept`, and has all later output discarded.
pub(super) fn finish_output(pipe: Receiver, kept: &mut Vec<u8>) {
    let Ok(pipe) = pipe.into_nonblocking_fd().map(PipeReader::from) else { return };
    let room = MAX_OUTPUT.saturating_sub(kept.len());
    // The read fails with `WouldBlock` if a writer is left.
    let read = (&pipe).take(room as u64).read_to_end(kept);
    let is_closed = read.is_ok_and(|count| count < room);
    if !is_closed {
        spawn_blocking(move || discard(pipe));
    }
}

fn discard(pipe: PipeReader) -> io::Result<()> {
    let pipe = Receiver::from_owned_fd(pipe.into())?.into_blocking_fd()?;
    let mut command = Command::new("/bin/cat");
    command.env_clear().current_dir("/").process_group(0);
    command.stdin(pipe).stdout(Stdio::null()).stderr(Stdio::null());
    // The runtime reaps a dropped child.
    command.spawn().map(drop)
}
