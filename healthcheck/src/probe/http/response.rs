//! Parses an HTTP/1 response: its head, and where its body ends (RFC 9112, sections 4 and 6).

use std::mem::{self, MaybeUninit};

use http::StatusCode;
use httparse::{Header, ParserConfig, Response, Status, parse_chunk_size};
use thiserror::Error;

const MAX_HEAD: usize = 64 * 1024;
const MAX_HEADERS: usize = 100;
/// The maximum length of a chunk-size line. The line is parsed again after each read, so this limits the work per byte.
const MAX_CHUNK_LINE: usize = 1024;

/// The redirect status codes that clients follow (RFC 9110, section 15.4).
const REDIRECTIONS: [u16; 5] = [301, 302, 303, 307, 308];

const EVENT_STREAM: &[u8] = b"text/event-stream";

/// Why an HTTP response is invalid.
#[derive(Debug, Error)]
pub(super) enum ParseError {
    #[error("message head is too large")]
    TooLarge,
    #[error("{0}")]
    Head(httparse::Error),
    #[error("invalid HTTP status")]
    Status,
    #[error("invalid content length")]
    Length,
    #[error("invalid chunk")]
    Chunk,
}

/// What a health check needs from the status line and headers of an HTTP response.
#[derive(Debug)]
pub(super) struct Head {
    pub(super) status: StatusCode,
    pub(super) body: Body,
    /// Whether the server sends events while the connection lasts (HTML standard, section 9.2, "Server-sent events").
    pub(super) is_event_stream: bool,
    /// The `Location` header of an HTTP redirect.
    pub(super) location: Option<Vec<u8>>,
}

impl Head {
    /// Parses the status line and headers of an HTTP response and returns their length, or `None` if they are incomplete.
    pub(super) fn parse(bytes: &[u8]) -> Result<Option<(Self, usize)>, ParseError> {
        let mut headers = [const { MaybeUninit::uninit() }; MAX_HEADERS];
        let mut response = Response::new(&mut []);
        // Tolerate spaces after a header name and obsolete line folding, as clients do (RFC 9112, sections 5.1 and 5.2).
        let parsed = ParserConfig::default()
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .parse_response_with_uninit_headers(&mut response, bytes, &mut headers);
        let length = match parsed {
            Ok(Status::Complete(length)) => length,
            Ok(Status::Partial) if bytes.len() < MAX_HEAD => return Ok(None),
            Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => return Err(ParseError::TooLarge),
            Err(httparse::Error::Status) => return Err(ParseError::Status),
            Err(error) => return Err(ParseError::Head(error)),
        };

        let status =
            response.code.and_then(|code| StatusCode::from_u16(code).ok()).ok_or(ParseError::Status)?;
        let body = match status {
            _ if status.is_informational() => Body::NONE,
            StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED => Body::NONE,
            _ => Body::from_headers(response.headers)?,
        };
        let is_event_stream = values(response.headers, "content-type").any(|value| {
            value.get(..EVENT_STREAM.len()).is_some_and(|prefix| prefix.eq_ignore_ascii_case(EVENT_STREAM))
        });
        let is_redirection = REDIRECTIONS.contains(&status.as_u16());
        let location = if is_redirection { values(response.headers, "location").next() } else { None };
        let location = location.map(|value| value.trim_ascii().to_vec());
        Ok(Some((Self { status, body, is_event_stream, location }, length)))
    }

    /// Whether this is an interim HTTP response (1xx), after which the final response is still to come.
    pub(super) fn is_interim(&self) -> bool {
        self.status.is_informational() && self.status != StatusCode::SWITCHING_PROTOCOLS
    }
}

/// Returns the values of all headers with this name.
fn values<'a>(headers: &[Header<'a>], name: &str) -> impl DoubleEndedIterator<Item = &'a [u8]> {
    let headers = headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
    headers.map(|header| header.value)
}

/// Parses the head of an HTTP response that arrives in pieces.
///
/// It calls [`Head::parse`] when the head is complete, and before that each time its length has doubled, to find errors
/// early. So the work is linear in the length of the head, however small the pieces are.
#[derive(Debug, Default)]
pub(super) struct HeadParser {
    /// How many bytes have been searched for the empty line that ends the HTTP headers.
    searched: usize,
    /// How many bytes of the HTTP response had arrived at the last attempt to parse its head.
    parsed: usize,
    /// Whether the status line has begun. Empty lines before it are ignored.
    has_begun: bool,
    /// Whether the current line of the HTTP response head is non-empty so far.
    in_text: bool,
}

impl HeadParser {
    /// Parses all bytes of the HTTP response received so far. Returns the head and its length, or `None` if it is incomplete.
    pub(super) fn parse(&mut self, bytes: &[u8]) -> Result<Option<(Head, usize)>, ParseError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        // Most heads arrive in one piece, and need no search for their end.
        if bytes.len() < MAX_HEAD.min(self.parsed * 2) {
            let searched = mem::replace(&mut self.searched, bytes.len());
            if !self.finds_end(bytes.get(searched..).unwrap_or_default()) {
                return Ok(None);
            }
        }
        self.parsed = bytes.len();
        Head::parse(bytes)
    }

    /// Whether the newly received bytes contain the empty line that ends the HTTP headers.
    fn finds_end(&mut self, bytes: &[u8]) -> bool {
        for byte in bytes {
            match byte {
                b'\n' if self.has_begun && !self.in_text => return true,
                b'\n' => self.in_text = false,
                b'\r' => {}
                _ => {
                    self.has_begun = true;
                    self.in_text = true;
                }
            }
        }
        false
    }
}

/// The part of an HTTP response body that is still to come.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Body {
    /// This many bytes remain of an HTTP body of known length.
    Sized(u64),
    /// A chunk-size line comes next; size 0 ends the body.
    Chunks,
    /// This many bytes remain of the current HTTP chunk, followed by CRLF.
    InChunk(u64),
    /// The HTTP body continues until the connection is closed.
    UntilClosed,
}

/// The result of decoding the next bytes of an HTTP response body.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum BodyPart<'a> {
    /// Body data, and the number of input bytes consumed, including chunk framing.
    Data { data: &'a [u8], length: usize },
    /// More bytes have to arrive before the next part of the HTTP body can be decoded.
    Incomplete,
    /// The HTTP response body has ended.
    End,
}

impl Body {
    pub(super) const NONE: Self = Self::Sized(0);

    fn from_headers(headers: &[Header<'_>]) -> Result<Self, ParseError> {
        if let Some(coding) = values(headers, "transfer-encoding").next_back() {
            let last = coding.rsplit(|&byte| byte == b',').next().unwrap_or_default();
            let is_chunked = last.trim_ascii().eq_ignore_ascii_case(b"chunked");
            return Ok(if is_chunked { Self::Chunks } else { Self::UntilClosed });
        }

        let mut length = None;
        for value in values(headers, "content-length") {
            let text = str::from_utf8(value.trim_ascii()).map_err(|_| ParseError::Length)?;
            if !text.bytes().all(|byte| byte.is_ascii_digit()) {
                return Err(ParseError::Length);
            }
            let announced = text.parse().map_err(|_| ParseError::Length)?;
            if length.is_some_and(|earlier| earlier != announced) {
                return Err(ParseError::Length);
            }
            length = Some(announced);
        }
        Ok(length.map_or(Self::UntilClosed, Self::Sized))
    }

    /// Decodes the next part of the HTTP body from the received `bytes`.
    pub(super) fn next<'a>(&mut self, bytes: &'a [u8]) -> Result<BodyPart<'a>, ParseError> {
        const LINE_END: &[u8] = b"\r\n";
        Ok(match *self {
            Self::Sized(0) => BodyPart::End,
            // The data of the chunk is complete, and only its CRLF remains.
            Self::InChunk(0) if bytes.starts_with(LINE_END) => {
                *self = Self::Chunks;
                BodyPart::Data { data: &[], length: LINE_END.len() }
            }
            Self::InChunk(0) if LINE_END.starts_with(bytes) => BodyPart::Incomplete,
            Self::InChunk(0) => return Err(ParseError::Chunk),
            Self::Chunks => match parse_chunk_size(bytes) {
                Ok(Status::Complete((_, 0))) => BodyPart::End,
                Ok(Status::Complete((length, size))) => {
                    *self = Self::InChunk(size);
                    BodyPart::Data { data: &[], length }
                }
                Ok(Status::Partial) if bytes.len() < MAX_CHUNK_LINE => BodyPart::Incomplete,
                _ => return Err(ParseError::Chunk),
            },
            _ if bytes.is_empty() => BodyPart::Incomplete,
            Self::UntilClosed => BodyPart::Data { data: bytes, length: bytes.len() },
            Self::Sized(ref mut left) | Self::InChunk(ref mut left) => {
                let length = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                *left -= length as u64;
                BodyPart::Data { data: bytes.get(..length).unwrap_or(bytes), length }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The body of a response that comes in pieces of `cut` bytes, if it has an end.
    fn body(response: &[u8], cut: usize) -> Result<Option<Vec<u8>>, ParseError> {
        let mut unread = Vec::new();
        let mut read = Vec::new();
        let mut body = None;
        let mut parser = HeadParser::default();
        for piece in response.chunks(cut) {
            unread.extend_from_slice(piece);
            if body.is_none()
                && let Some((head, length)) = parser.parse(&unread)?
            {
                unread.drain(..length);
                body = Some(head.body);
            }
            let Some(body) = &mut body else { continue };
            loop {
                match body.next(&unread)? {
                    BodyPart::Data { data, length } => {
                        read.extend_from_slice(data);
                        unread.drain(..length);
                    }
                    BodyPart::Incomplete => break,
                    BodyPart::End => return Ok(Some(read)),
                }
            }
        }
        Ok(body.filter(|body| *body == Body::UntilClosed).map(|_| read))
    }

    #[test]
    fn the_head_determines_where_the_body_ends() {
        // (name, status, headers, what follows, body)
        let cases = [
            ("counted", "200", "Content-Length: 2\r\n", "upside", Some("up")),
            ("counted twice", "200", "Content-Length: 2\r\ncontent-length: 2\r\n", "up", Some("up")),
            ("counted, cut short", "200", "Content-Length: 3\r\n", "up", None),
            (
                "chunked",
                "200",
                "Transfer-Encoding: gzip, Chunked\r\n",
                "1;a=b\r\nu\r\n1\r\np\r\n0\r\n",
                Some("up"),
            ),
            ("chunked, cut short", "200", "Transfer-Encoding: chunked\r\n", "2\r\nup\r\n", None),
            (
                "chunks are counted first",
                "200",
                "Content-Length: 9\r\nTransfer-Encoding: chunked\r\n",
                "0\r\n",
                Some(""),
            ),
            ("until it is closed", "200", "", "up", Some("up")),
            ("another coding", "200", "Transfer-Encoding: gzip\r\n", "up", Some("up")),
            ("204", "204", "", "up", Some("")),
            ("304", "304", "Content-Length: 2\r\n", "", Some("")),
        ];
        for (name, status, headers, rest, expected) in cases {
            let response = format!("HTTP/1.1 {status} X\r\n{headers}\r\n{rest}");
            let read = body(response.as_bytes(), usize::MAX).unwrap();
            assert_eq!(read.as_deref(), expected.map(str::as_bytes), "{name}");
        }
    }

    #[test]
    fn an_invalid_content_length_is_an_error() {
        let cases = [
            ("two lengths", "Content-Length: 1\r\nContent-Length: 2\r\n"),
            ("a list of lengths", "Content-Length: 1, 2\r\n"),
            ("a sign", "Content-Length: +1\r\n"),
            ("no length", "Content-Length: \r\n"),
            ("too long a length", "Content-Length: 99999999999999999999\r\n"),
        ];
        for (name, headers) in cases {
            let response = format!("HTTP/1.1 200 OK\r\n{headers}\r\n");
            assert!(matches!(Head::parse(response.as_bytes()), Err(ParseError::Length)), "{name}");
        }
    }

    #[test]
    fn parsing_takes_linear_time_for_small_pieces() {
        // (name, bytes)
        let cases = [
            ("many headers", format!("HTTP/1.1 200 OK\r\n{}\r\n", "A: b\r\n".repeat(99))),
            ("a long header", format!("HTTP/1.1 200 OK\r\nA: {}", "b".repeat(10_000))),
            ("empty lines", "\r\n".repeat(5000)),
        ];
        for (name, bytes) in cases {
            let mut parser = HeadParser::default();
            let mut parsed = 0;
            for length in 1..=bytes.len() {
                parser.parse(&bytes.as_bytes()[..length]).unwrap();
                parsed += if parser.parsed == length { length } else { 0 };
            }
            assert!(parsed <= 3 * bytes.len(), "{name}: {parsed} bytes parsed of {}", bytes.len());
        }
    }

    proptest! {
        #[test]
        fn a_head_is_parsed_as_soon_as_it_is_complete(
            parts in prop::collection::vec(
                prop::sample::select(vec!["HTTP/1.1 200 OK", "HTTP/1.1 200", "\r\n", "\n", "\r", " ", "A: b", "A:"]), 0..12,
            ),
            begins in prop::bool::ANY,
        ) {
            let bytes = [if begins { "HTTP/1.1 200 OK\r\n" } else { "" }, &parts.concat()].concat();
            let mut parser = HeadParser::default();
            let mut parses = 0;
            for length in 1..=bytes.len() {
                let bytes = &bytes.as_bytes()[..length];
                let Ok(complete) = Head::parse(bytes) else { break };
                let read = parser.parse(bytes).unwrap();
                prop_assert_eq!(read.map(|(_, length)| length), complete.as_ref().map(|&(_, length)| length));
                parses += usize::from(parser.parsed == length);
                if complete.is_some() {
                    break;
                }
            }
            // One at the end, and one for each power of two below 200.
            prop_assert!(parses <= 9, "{parses}");
        }

        #[test]
        fn the_result_does_not_depend_on_the_size_of_pieces(chunks in prop::collection::vec("[a-z]{1,20}", 0..5), cut in 1usize..40) {
            let mut response = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned();
            for chunk in &chunks {
                response = format!("{response}{:x}\r\n{chunk}\r\n", chunk.len());
            }
            response += "0\r\n\r\n";
            prop_assert_eq!(body(response.as_bytes(), cut).unwrap(), Some(chunks.concat().into_bytes()));
        }
    }
}
