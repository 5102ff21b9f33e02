//! The encrypted connection between a machine that joins and a director. Both prove that they have their node keys, but neither has pinned
//! the other: the machine knows the director's key from its token, and the director accepts any key.

use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::calls::encrypted::{receive, send};
use super::key_store::{node_key, read_key};
use super::tls::{self, Verifier};
use super::trust::{KeyHash, NodeKey};
use super::{CallError, PeerError, Purpose, Trust};

/// The node key of a machine that joins.
pub struct Identity(NodeKey);

impl Identity {
    /// Reads the key in a state directory, or creates it.
    pub fn open(directory: &Path) -> anyhow::Result<Self> {
        node_key(directory)?;
        read_key(directory).map(Self)
    }

    #[must_use]
    pub const fn key(&self) -> [u8; 32] {
        self.0.public.0
    }
}

/// Carries frames. The caller limits the time of the handshake.
pub struct JoinStream(Box<tls::Stream>);

impl JoinStream {
    pub async fn connect(
        mut stream: TcpStream,
        identity: &Identity,
        director: KeyHash,
    ) -> Result<Self, CallError> {
        let handshake = async {
            stream.set_nodelay(true)?;
            stream.write_all(&Purpose::Join.magic()).await?;
            Box::pin(tls::connect(&identity.0, Verifier::Hash(director), stream)).await
        };
        Ok(Self(handshake.await.map_err(PeerError::Io)?))
    }

    /// Also returns the public key of the other machine.
    pub async fn accept(stream: TcpStream, trust: &Trust) -> Option<(Self, [u8; 32])> {
        Self::accept_with(stream, &trust.own).await
    }

    /// Like [`Self::accept`], on a machine without a daemon, where nobody has read the purpose of the stream.
    pub async fn accept_as(mut stream: TcpStream, identity: &Identity) -> Option<(Self, [u8; 32])> {
        let mut magic = Purpose::Join.magic();
        stream.read_exact(&mut magic).await.ok()?;
        if magic != Purpose::Join.magic() {
            return None;
        }
        Self::accept_with(stream, &identity.0).await
    }

    async fn accept_with(stream: TcpStream, own: &NodeKey) -> Option<(Self, [u8; 32])> {
        stream.set_nodelay(true).ok()?;
        let stream = Box::pin(tls::accept(own, Verifier::Any, stream)).await.ok()?;
        let (_, session) = stream.get_ref();
        let key = tls::parse_key(session.peer_certificates()?.first()?)?;
        Some((Self(stream), key))
    }

    pub async fn send(&mut self, frame: &[u8]) -> Result<(), CallError> {
        Ok(send(&mut self.0, frame).await?)
    }

    /// Receives a frame of at most `limit` bytes, which must begin within `timeout`.
    pub async fn receive(&mut self, limit: usize, timeout: Duration) -> Result<Vec<u8>, CallError> {
        Ok(receive(&mut self.0, limit, timeout).await?)
    }
}
