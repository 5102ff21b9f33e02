//! What the server sends over a stream. These markers in an answer are not sent:
//!
//! - At `<pause>`, the check reads what it has got so far.
//! - `<nonce>` becomes the nonce of the check's login with SCRAM.
//! - The bytes after `<repeat>` are repeated for 4 MiB.

use std::cell::RefCell;
use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::task::yield_now;

const FLOOD: usize = 4 << 20;
const FLOOD_PIECE: usize = 16 << 10;

/// How much of the check's requests is kept, in bytes.
const MAX_REQUESTS: usize = 1024;
/// The length of the nonces of `postgres_protocol`, in bytes.
const NONCE: usize = 24;

#[derive(Clone, Copy)]
pub(super) struct Script<'a> {
    pub(super) answer: &'a [u8],
}

impl<'a> Script<'a> {
    pub(super) const fn new(answer: &'a [u8]) -> Self {
        Self { answer }
    }

    /// Sends the answer and its end, and reads until the check has closed the connection.
    pub(super) async fn play(self, stream: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let (mut reader, writer) = split(stream);
        let requests = RefCell::new(Vec::new());
        let read = async {
            let mut buffer = [0; MAX_REQUESTS];
            loop {
                let length = reader.read(&mut buffer).await?;
                if length == 0 {
                    return Ok(());
                }
                let mut requests = requests.borrow_mut();
                requests.extend(buffer.iter().take(length));
                requests.truncate(MAX_REQUESTS);
            }
        };
        tokio::try_join!(read, self.write(writer, &requests)).map(drop)
    }

    async fn write(self, mut writer: impl AsyncWrite + Unpin, requests: &RefCell<Vec<u8>>) -> io::Result<()> {
        let (once, repeated) = split_once(self.answer, b"<repeat>").unwrap_or((self.answer, b""));
        let mut rest = Some(once);
        while let Some(text) = rest {
            let pause = split_once(text, b"<pause>");
            let piece = pause.map_or(text, |(piece, _)| piece);
            rest = pause.map(|(_, rest)| rest);
            let_check_run().await;
            let piece = with_nonce(piece, &requests.borrow());
            writer.write_all(&piece).await?;
            writer.flush().await?;
        }

        if !repeated.is_empty() {
            let piece = repeated.repeat(FLOOD_PIECE.div_ceil(repeated.len()));
            for _ in 0..FLOOD / piece.len() {
                writer.write_all(&piece).await?;
                yield_now().await;
            }
        }
        writer.shutdown().await
    }
}

/// Gives the check time to read and to send its next request. It shares this thread, and each turn delivers what the other side has sent.
async fn let_check_run() {
    for _ in 0..4 {
        yield_now().await;
    }
}

fn with_nonce(piece: &[u8], requests: &[u8]) -> Vec<u8> {
    let nonce = split_once(requests, b",r=").and_then(|(_, rest)| rest.get(..NONCE));
    match (split_once(piece, b"<nonce>"), nonce) {
        (Some((before, after)), Some(nonce)) => [before, nonce, after].concat(),
        _ => piece.to_vec(),
    }
}

fn split_once<'a>(bytes: &'a [u8], marker: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let start = bytes.windows(marker.len()).position(|window| window == marker)?;
    let (before, rest) = bytes.split_at(start);
    Some((before, rest.strip_prefix(marker)?))
}
