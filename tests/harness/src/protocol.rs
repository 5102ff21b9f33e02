//! What the client and the responder send to each other over a connection.
//!
//! Requests and answers are HTTP, so that the client also works with nginx. The body of an answer is the name of the realserver. Only the
//! responder knows transfers: their data is [`FILLER`], and their commands are single bytes, which no read can split.

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;

pub(crate) const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: lab\r\n\r\n";

/// Asks for an answer, like [`REQUEST`].
pub(crate) const PING: u8 = 0xf1;
/// Asks for an answer that follows many full packets.
pub(crate) const LARGE_PING: u8 = 0xf2;
/// Asks for a [`BLOCK`] after each [`BLOCK_INTERVAL`].
pub(crate) const DOWNLOAD: u8 = 0xf3;
/// The responder confirms uploaded data with one such byte.
pub(crate) const FILLER: u8 = 0xf4;

/// A block fits into one packet, since each packet costs an emulated guest about a millisecond.
pub(crate) const BLOCK: [u8; 200] = [FILLER; 200];
pub(crate) const BLOCK_INTERVAL: Duration = Duration::from_millis(500);

/// Some tests have a broken server that sends without end.
const MAX_ANSWER: usize = 1 << 16;

pub(crate) fn answer(name: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len())
}

/// Removes filler and the first answer from the received bytes. Returns the body, or `None` if the answer is incomplete.
pub(crate) fn take_answer(received: &mut Vec<u8>) -> io::Result<Option<String>> {
    let filler = received.iter().take_while(|byte| **byte == FILLER).count();
    received.drain(..filler);
    if received.len() > MAX_ANSWER {
        return Err(io::Error::other("the answer is too long"));
    }
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut response = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(start) = response.parse(received).map_err(io::Error::other)? else {
        return Ok(None);
    };
    if response.code != Some(200) {
        return Err(io::Error::other(format!("status {}", response.code.unwrap_or_default())));
    }
    let length =
        match response.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length")) {
            Some(header) => String::from_utf8_lossy(header.value).parse().map_err(io::Error::other)?,
            None => 0,
        };
    let Some(body) = received.get(start..start + length) else { return Ok(None) };
    let body = String::from_utf8_lossy(body).trim_end().to_owned();
    received.drain(..start + length);
    Ok(Some(body))
}

/// Reads from a TCP or SCTP socket. SCTP returns one message at a time, and after such a short read, tokio's `read` would wait for a
/// further message although others have arrived.
pub(crate) async fn read(stream: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        stream.readable().await?;
        match stream.try_read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return result,
        }
    }
}
