//! The HTTP and HTTPS check: sends an HTTP/1 request and examines the status and body of the response.
//!
//! Each request has its own connection, and all requests of a check share one deadline. `ResponseReader` reads from the connection; the
//! submodules do no I/O:
//!
//! - `request` serialises the request.
//! - `response` parses the head and the framing of the body.
//! - `search` looks for the expected content in the first `max_body` bytes of the body.
//! - `redirection` builds the request that follows a redirect, always to the same realserver.

mod redirection;
mod request;
mod response;
mod search;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::{io, mem};

use http::StatusCode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use self::response::{Body, BodyPart, Head, HeadParser, ParseError};
use self::search::Search;
use super::tls::{self, TlsConfigs};
use super::{Attempt, ProbeResult, Result, Timer};
use crate::{Code, Http, dialer};

/// How many bytes are read at once for the head and for the body of an HTTP response. Most responses without a body fit in `HEAD_READ`.
const HEAD_READ: usize = 1024;
const BODY_READ: usize = 16 * 1024;

/// An HTTP response that does not fail the check.
enum Answer {
    Final(ProbeResult),
    /// A redirect, with the value of its `Location` header.
    Redirection(Vec<u8>),
}

pub(super) async fn check(attempt: &Attempt<'_>, http: &Http, tls_configs: &TlsConfigs) -> Result {
    let mut request = Cow::Borrowed(http);
    let mut address = attempt.address;
    for _ in 0..=http.redirects {
        let location = match fetch(&Attempt { address, ..*attempt }, &request, tls_configs).await? {
            Answer::Final(result) => return Ok(result),
            // A redirect already proves that the path through the VIP works. It is not followed, because the path has few source ports and
            // leads to one port only.
            Answer::Redirection(_) if attempt.origin.through().is_some() => {
                return Ok(ProbeResult::new(Code::L7Ok, "redirection"));
            }
            Answer::Redirection(location) => location,
        };
        let (next, port) = redirection::follow(&request, address, &location)
            .map_err(|reason| ProbeResult::new(Code::L7Response, reason))?;
        request = Cow::Owned(next);
        address = SocketAddr::new(address.ip(), port);
    }
    Err(ProbeResult::new(Code::L7Status, format!("more than {} redirections", http.redirects)))
}

async fn fetch(attempt: &Attempt<'_>, http: &Http, tls_configs: &TlsConfigs) -> Result<Answer> {
    let request = request::serialize(http, attempt.address).map_err(|reason| {
        ProbeResult::new(Code::L7Response, format!("the request cannot be sent: {reason}"))
    })?;
    let mut timer = pin!(attempt.timer());
    let mut connection = attempt
        .reach_until(timer.as_mut(), pin!(dialer::connect_to_send(attempt.address, attempt.origin)))
        .await?;
    match &http.tls {
        None => {
            let mut response = ResponseReader::new(&mut connection);
            let result = exchange(attempt, timer, http, &request, &mut response).await;
            let is_drained = response.is_drained();
            // Most servers have closed the connection by now. After a failure, closing is deferred so that the result is reported first.
            if result.is_err() || !dialer::is_closed(&connection, is_drained) {
                dialer::close_later(connection, attempt.close_deadline());
            }
            result
        }
        Some(tls) => {
            // The future is boxed, so that a plain HTTP check needs no memory for TLS state.
            let encrypted = async {
                let mut stream = tls::handshake(attempt, tls, tls_configs, connection).await?;
                let result =
                    exchange(attempt, timer, http, &request, &mut ResponseReader::new(&mut stream)).await;
                // Send no `close_notify`, since the server closes the connection, and may have done so already.
                let (connection, _) = stream.into_inner();
                dialer::close_later(connection, attempt.close_deadline());
                result
            };
            Box::pin(encrypted).await
        }
    }
}

async fn exchange(
    attempt: &Attempt<'_>,
    mut timer: Pin<&mut Timer>,
    http: &Http,
    request: &[u8],
    response: &mut ResponseReader<impl AsyncRead + AsyncWrite + Unpin>,
) -> Result<Answer> {
    let send_and_read = async {
        response.stream.write_all(request).await.map_err(|error| connection_error(&error))?;
        // Flush the request, since a TLS stream may buffer it.
        response.stream.flush().await.map_err(|error| connection_error(&error))?;
        response.read_head().await
    };
    let mut head =
        attempt.step_until(timer.as_mut(), Code::L7Timeout, "no answer", pin!(send_and_read)).await?;

    if let Some(location) = head.location.take()
        && http.redirects > 0
    {
        return Ok(Answer::Redirection(location));
    }
    if !http.statuses.contain(head.status.as_u16()) {
        return Err(ProbeResult::new(Code::L7Status, ["status ", &describe(head.status)].concat()));
    }

    if http.method == "HEAD" {
        head.body = Body::NONE;
    }
    let search = Search::new(http.body.as_ref(), http.max_body);
    let body = response.read_body(&mut head, search);
    attempt.step_until(timer, Code::L7Timeout, "no complete body", pin!(body)).await?;
    Ok(Answer::Final(ProbeResult::new(Code::L7Ok, describe(head.status))))
}

struct ResponseReader<S> {
    stream: S,
    received: Vec<u8>,
    /// How many of the received bytes of the HTTP response were parsed. They are removed before more are read.
    parsed: usize,
}

impl<S: AsyncRead + Unpin> ResponseReader<S> {
    fn new(stream: S) -> Self {
        Self { stream, received: Vec::with_capacity(HEAD_READ), parsed: 0 }
    }

    /// Whether the latest read has left room in the buffer, so that it has taken all that a TCP socket had.
    fn is_drained(&self) -> bool {
        self.received.len() < self.received.capacity()
    }

    /// Reads the head of the final HTTP response, and skips interim (1xx) ones.
    async fn read_head(&mut self) -> Result<Head> {
        let mut parser = HeadParser::default();
        loop {
            if let Some((head, length)) = parser.parse(self.unparsed()).map_err(|error| invalid(&error))? {
                self.parsed += length;
                if !head.is_interim() {
                    return Ok(head);
                }
                parser = HeadParser::default();
            } else {
                let has_more = self.read(HEAD_READ).await?;
                if !has_more {
                    let error = Head::parse(self.unparsed()).err();
                    return Err(error.map_or_else(closed_early, |error| invalid(&error)));
                }
            }
        }
    }

    /// Reads the HTTP response body until its end, or until the search for the expected content needs no more of it.
    async fn read_body(&mut self, head: &mut Head, mut search: Search<'_>) -> Result<()> {
        loop {
            if search.is_full() || (head.is_event_stream && search.has_found()) {
                break;
            }
            match head.body.next(self.unparsed()).map_err(|error| invalid(&error))? {
                BodyPart::Data { data, length } => {
                    search.add(data);
                    self.parsed += length;
                    continue;
                }
                BodyPart::End => break,
                BodyPart::Incomplete => {}
            }
            match self.read(BODY_READ).await {
                Ok(true) => {}
                // A body without a declared length ends with the connection, even by a reset, which a script causes if it does not read the
                // request.
                Ok(false) | Err(_) if head.body == Body::UntilClosed => break,
                Ok(false) => return Err(closed_early()),
                Err(error) => return Err(error),
            }
        }
        search.finish().map_err(|missing| ProbeResult::new(Code::L7Status, missing))
    }

    fn unparsed(&self) -> &[u8] {
        self.received.get(self.parsed..).unwrap_or_default()
    }

    /// Reads more bytes of the HTTP response. Returns `false` if the server has closed the connection.
    async fn read(&mut self, room: usize) -> Result<bool> {
        self.received.drain(..mem::take(&mut self.parsed));
        self.received.reserve(room);
        match self.stream.read_buf(&mut self.received).await {
            Ok(length) => Ok(length > 0),
            // Many servers close a connection without a TLS `close_notify`, and clients tolerate that.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(connection_error(&error)),
        }
    }
}

/// Describes an HTTP status with the standard's reason phrase, because a server may send any text.
fn describe(status: StatusCode) -> Cow<'static, str> {
    match status.canonical_reason() {
        _ if status == StatusCode::OK => "200 OK".into(),
        Some(reason) => [status.as_str(), " ", reason].concat().into(),
        None => status.as_str().to_owned().into(),
    }
}

fn invalid(error: &ParseError) -> ProbeResult {
    ProbeResult::new(Code::L7Response, error.to_string())
}

fn closed_early() -> ProbeResult {
    ProbeResult::new(Code::L7Response, "closed before the answer was complete")
}

fn connection_error(error: &io::Error) -> ProbeResult {
    ProbeResult::io_error(Code::L7Response, error)
}
