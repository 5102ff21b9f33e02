//! `lvsd executor`: the main process of `lvsd-executor.service`, which runs the programs with `sandbox = false`.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use healthcheck::child::executor::serve;
use lvsd::config::admit_program;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::client::block_on;

/// The pause after `accept` has failed, which it does while file descriptors are short.
const RETRY: Duration = Duration::from_millis(100);

pub(super) fn executor() -> anyhow::Result<ExitCode> {
    block_on(async {
        let listener =
            listener().context("standard input is no socket; lvsd-executor.socket starts this command")?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut runs = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        runs.spawn(serve(stream, admit_program));
                    }
                    Err(_) => sleep(RETRY).await,
                },
                Some(_) = runs.join_next() => {}
                _ = terminate.recv() => break,
            }
        }
        // The unit kills only this process, so that servers survive. The programs that still run end here.
        runs.shutdown().await;
        Ok(ExitCode::SUCCESS)
    })
}

fn listener() -> io::Result<UnixListener> {
    let listener = net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    // This fails unless the file is a Unix socket.
    listener.local_addr()?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}
