//! Holds a TCP connection and notices when it is lost.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::{Attempt, ProbeResult, Result};
use crate::{CheckContext, Code};

/// How much of what the server sends is read and discarded per [`READ_PAUSE`]. TCP's flow control stops the rest.
const READ_SIZE: usize = 16 * 1024;

const READ_PAUSE: Duration = Duration::from_secs(1);

/// The kernel counts keepalive times in whole seconds.
const MIN_KEEPALIVE: Duration = Duration::from_secs(1);

pub(super) async fn check(attempt: &Attempt<'_>, interval: Duration, context: &CheckContext) -> Result {
    let connection = attempt.connect().await?;
    let lost = |error: io::Error| ProbeResult::io_error(Code::L4Connection, &error);
    set_keepalive(&connection, attempt.timeout).map_err(lost)?;
    let outcome = attempt.outcome(&ProbeResult::new(Code::L4Ok, "connected"));
    let reports = async {
        loop {
            context.report(outcome.clone()).await;
            sleep(interval).await;
        }
    };
    let closed = tokio::select! {
        closed = wait_until_closed(connection) => closed,
        never = reports => never,
    };
    closed.map_err(lost)?;
    Err(ProbeResult::new(Code::L4Connection, "closed by the realserver"))
}

/// Enables TCP keepalive to detect a server that has vanished. The kernel gives the connection up after `timeout` (`TCP_USER_TIMEOUT`).
fn set_keepalive(connection: &TcpStream, timeout: Duration) -> io::Result<()> {
    let interval = (timeout / 3).max(MIN_KEEPALIVE);
    let socket = SockRef::from(connection);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(interval).with_interval(interval))?;
    socket.set_tcp_user_timeout(Some(timeout))
}

/// Waits until the connection is closed, even if there is unread data before that.
async fn wait_until_closed(connection: TcpStream) -> io::Result<()> {
    loop {
        if connection.ready(Interest::READABLE).await?.is_read_closed() {
            return connection.take_error()?.map_or(Ok(()), Err);
        }
        // The read buffer is dropped before the next `await`, so that it takes no memory for each idle connection.
        let read = connection.try_read(&mut [0; READ_SIZE]);
        match read {
            Ok(_) => sleep(READ_PAUSE).await,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}
