//! Who has opened a connection, according to the kernel and to the headers of the request.

use axum::Json;
use axum::http::header::{AUTHORIZATION, FROM};
use axum::http::{HeaderMap, StatusCode};
use tokio::net::{TcpStream, UnixStream};

use super::{Failure, Reply};

/// The maximum length of a login name in utmp(5).
const MAX_USER: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// A process with uid 0 on the control socket (`SO_PEERCRED`).
    Root,
    Other,
}

impl Caller {
    /// `action` continues the sentence "only root can".
    pub(super) fn require_root(self, action: &str) -> Result<(), Failure> {
        if self == Self::Root {
            return Ok(());
        }
        Err((
            StatusCode::FORBIDDEN,
            Json(Reply { done: false, message: format!("only root can {action}; use sudo") }),
        ))
    }
}

/// The name that the caller gives for the records. That name grants no rights.
pub(super) fn user(headers: &HeaderMap) -> Option<String> {
    let name = headers.get(FROM)?.to_str().ok()?;
    Some(name.chars().filter(char::is_ascii_graphic).take(MAX_USER).collect())
}

/// The credentials in the header `Authorization`, if it has this scheme.
pub(super) fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (given, credentials) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then(|| credentials.trim())
}

pub(super) trait Connection {
    fn caller(&self) -> Caller;
}

impl Connection for UnixStream {
    fn caller(&self) -> Caller {
        if self.peer_cred().is_ok_and(|peer| peer.uid() == 0) { Caller::Root } else { Caller::Other }
    }
}

impl Connection for TcpStream {
    fn caller(&self) -> Caller {
        Caller::Other
    }
}
