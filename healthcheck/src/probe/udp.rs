//! Sends a datagram and waits for the reply.

use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::{Attempt, ProbeResult, Result};
use crate::{Code, Udp, dialer, neighbour};

const MAX_DATAGRAM: usize = 64 * 1024;

/// How long a check may wait for the kernel's answer about a neighbour, which is usually there at once.
const MAX_LOOKUP: Duration = Duration::from_secs(1);

pub(super) async fn check(attempt: &Attempt<'_>, udp: &Udp) -> Result {
    let Some(expected) = &udp.reply else { return check_without_reply(attempt, &udp.payload.expose()).await };
    attempt
        .step(Code::L7Timeout, "no answer", async {
            let reply = exchange(attempt, &udp.payload.expose()).await?;
            if expected.is_in(&reply) {
                Ok(ProbeResult::new(Code::L7Ok, "answered"))
            } else {
                Err(ProbeResult::new(Code::L7Status, format!("answer has no {expected}")))
            }
        })
        .await
}

/// A UDP check that expects no reply. Silence passes, unless the next hop does not answer ARP or neighbour discovery.
async fn check_without_reply(attempt: &Attempt<'_>, payload: &[u8]) -> Result {
    let address = attempt.address.ip();
    let origin = attempt.origin.clone();
    let mut asked = neighbour::spawn(move || neighbour::ask(address, &origin));
    let answered = attempt.step(Code::L4Ok, "no error", async {
        exchange(attempt, payload).await?;
        Ok(ProbeResult::new(Code::L4Ok, "answered"))
    });
    let silence = match answered.await {
        Err(silence) if silence.code.passed() => silence,
        result => return result,
    };

    if !matches!(asked.try_recv(), Ok(Ok(()))) {
        return Ok(silence);
    }
    let origin = attempt.origin.clone();
    let waited = attempt.start.elapsed();
    let absent = neighbour::spawn(move || neighbour::absent(address, &origin, waited));
    match timeout(MAX_LOOKUP, absent).await {
        Ok(Ok(Ok(Some(absent)))) => {
            let protocol = if absent.is_ipv4() { "ARP" } else { "neighbour discovery" };
            Err(ProbeResult::new(Code::L4Connection, format!("{absent} does not answer {protocol}")))
        }
        _ => Ok(silence),
    }
}

async fn exchange(attempt: &Attempt<'_>, payload: &[u8]) -> Result<Vec<u8>> {
    let socket = send(attempt, payload).await?;
    let mut reply = Vec::with_capacity(MAX_DATAGRAM);
    receive(&socket, &mut reply).await?;
    Ok(reply)
}

/// Sends a datagram from a new socket.
pub(super) async fn send(attempt: &Attempt<'_>, datagram: &[u8]) -> Result<UdpSocket> {
    let failed = |error| ProbeResult::io_error(Code::L4Connection, &error);
    let socket = dialer::udp(attempt.address, attempt.origin).map_err(failed)?;
    socket.send(datagram).await.map_err(failed)?;
    Ok(socket)
}

/// Receives one datagram and cuts it at the capacity of `datagram`.
pub(super) async fn receive(socket: &UdpSocket, datagram: &mut Vec<u8>) -> Result<()> {
    datagram.clear();
    let received = socket.recv_buf(datagram).await;
    received.map(drop).map_err(|error| ProbeResult::io_error(Code::L4Connection, &error))
}
