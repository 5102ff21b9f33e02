//! Asks an agent on the realserver for a line with its weight and state, as HAProxy's agent check does.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Attempt, ProbeResult, Result};
use crate::{Agent, Code, Reply, dialer};

/// How many bytes of an agent's reply are read. The rest of a longer line is ignored.
const MAX_LINE: u64 = 1024;

pub(super) async fn check(attempt: &Attempt<'_>, agent: &Agent) -> Result {
    let mut connection = attempt.connect().await?;
    let mut line = Vec::new();
    let conversation = async {
        connection.write_all(&agent.payload.expose()).await?;
        let mut answer = (&mut connection).take(MAX_LINE);
        loop {
            let length = answer.read_buf(&mut line).await?;
            if length == 0 || line.iter().any(|byte| b"\r\n".contains(byte)) {
                return Ok(());
            }
        }
    };
    let conversation =
        async { conversation.await.map_err(|error| ProbeResult::io_error(Code::L7Response, &error)) };
    attempt.step(Code::L7Timeout, "no line", conversation).await?;
    dialer::close_later(connection, attempt.close_deadline());

    if line.is_empty() {
        return Err(ProbeResult::new(Code::L7Response, "closed without an answer"));
    }
    let line = String::from_utf8_lossy(&line).into_owned();
    let reply = Reply::parse(&line);
    let code = if reply.is_up == Some(false) { Code::L7Status } else { Code::L7Ok };
    Ok(ProbeResult { reply: Some(reply), ..ProbeResult::new(code, line) })
}
