//! A connection with or without TLS, for checks that exchange several messages.

use std::io;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout_at;
use tokio_rustls::client::TlsStream;

use super::tls::{self, TlsClient};
use super::{Attempt, ProbeResult, Result};
use crate::{Code, Tls, dialer};

/// How many bytes a server can send in one check. This bounds the memory and the work that it can cause.
pub(super) const MAX_RECEIVED: usize = 32 * 1024;

const READ_SIZE: usize = 512;

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

enum Transport {
    Tcp(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl Transport {
    fn stream(&mut self) -> &mut dyn Stream {
        match self {
            Self::Tcp(stream) => stream,
            Self::Tls(stream) => stream,
        }
    }
}

pub(super) struct Connection {
    transport: Transport,
    unparsed: BytesMut,
    received: usize,
}

impl Connection {
    pub(super) async fn open(attempt: &Attempt<'_>) -> Result<Self> {
        let stream = attempt.connect().await?;
        stream.set_nodelay(true).map_err(|error| ProbeResult::io_error(Code::L4Connection, &error))?;
        Ok(Self::new(Transport::Tcp(stream)))
    }

    fn new(transport: Transport) -> Self {
        Self { transport, unparsed: BytesMut::new(), received: 0 }
    }

    /// Continues with TLS. Unparsed bytes are dropped, since they are not authenticated.
    pub(super) async fn start_tls(
        self,
        attempt: &Attempt<'_>,
        tls: &Tls,
        client: TlsClient,
        alpn: Option<&str>,
    ) -> Result<Self> {
        let Transport::Tcp(stream) = self.transport else { return Ok(self) };
        let protocols = alpn.into_iter().map(Vec::from).collect();
        // Boxed, so that checks without TLS do not need the memory of a handshake.
        let stream = Box::pin(tls::handshake_with_alpn(attempt, tls, client, stream, protocols)).await?;
        Ok(Self::new(Transport::Tls(Box::new(stream))))
    }

    /// The stream, for a protocol library that has its own buffers and limits.
    pub(super) fn stream(&mut self) -> &mut dyn Stream {
        self.transport.stream()
    }

    pub(super) async fn send(&mut self, message: &[u8]) -> Result<()> {
        self.stream().write_all(message).await.map_err(|error| lost(&error))?;
        self.stream().flush().await.map_err(|error| lost(&error))
    }

    /// Reads until `parse` has taken a complete message from the received bytes.
    pub(super) async fn receive<T>(
        &mut self,
        parse: impl Fn(&mut BytesMut) -> Result<Option<T>>,
    ) -> Result<T> {
        loop {
            if let Some(message) = parse(&mut self.unparsed)? {
                return Ok(message);
            }
            if self.received >= MAX_RECEIVED {
                return Err(ProbeResult::new(Code::L7Response, "answer is too long"));
            }
            self.unparsed.reserve(READ_SIZE);
            match self.transport.stream().read_buf(&mut self.unparsed).await {
                Ok(0) => return Err(lost(&io::ErrorKind::UnexpectedEof.into())),
                Ok(length) => self.received += length,
                Err(error) => return Err(lost(&error)),
            }
        }
    }

    /// Sends the message on which the server ends the session, and closes the connection in the background.
    pub(super) async fn close(mut self, attempt: &Attempt<'_>, quit: &[u8]) {
        let _ = timeout_at(attempt.deadline(), self.send(quit)).await;
        match self.transport {
            Transport::Tcp(stream) => dialer::close_later(stream, attempt.close_deadline()),
            Transport::Tls(stream) => tls::close_later(*stream, attempt.close_deadline()),
        }
    }
}

/// The result for a connection that has ended too soon.
pub(super) fn lost(error: &io::Error) -> ProbeResult {
    match crate::tls::describe(error) {
        // With TLS 1.3, a server refuses a client without a certificate only after the handshake.
        Some(reason) => ProbeResult::new(Code::L6Response, reason),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            ProbeResult::new(Code::L7Response, "closed without a complete answer")
        }
        None => ProbeResult::io_error(Code::L7Response, error),
    }
}
