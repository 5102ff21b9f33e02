//! Reads the address and the token that an operator has carried to this machine.

use std::io::{self, BufRead};
use std::net::{SocketAddr, ToSocketAddrs as _};

use anyhow::{Context as _, ensure};
use lvsd::config::DEFAULT_PORT;
use lvsd::config::text::decode;
use lvsd::membership::token::Token;

pub(in crate::cli) fn read_token(argument: &str) -> anyhow::Result<Token> {
    let text = if argument == "-" {
        first_line(io::stdin().lock()).context("cannot read the token from standard input")?
    } else {
        argument.to_owned()
    };
    Token::parse(&text)
        .context("the token is incomplete or malformed; copy the whole command that the director has printed")
}

/// Reads no further than the line, so that a terminal needs no end of input.
fn first_line(mut input: impl BufRead) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;
    // In UTF-16LE, the second byte of the line feed is still unread, and the first alone is invalid.
    Ok(decode(&bytes).trim_end_matches(char::REPLACEMENT_CHARACTER).to_owned())
}

pub(in crate::cli) fn resolve(address: &str) -> anyhow::Result<SocketAddr> {
    // A token must not reach a name server.
    ensure!(Token::parse(address).is_none(), "the address of the director must come before the token");
    if let Ok(ip) = address.parse() {
        return Ok(SocketAddr::new(ip, DEFAULT_PORT));
    }
    let found = address.to_socket_addrs().or_else(|_| (address, DEFAULT_PORT).to_socket_addrs());
    found
        .ok()
        .and_then(|mut addresses| addresses.next())
        .with_context(|| format!("cannot find {address}; use the address that the director has printed"))
}

#[cfg(test)]
mod tests {
    use lvsd::config::text::encode_like;

    use super::*;

    #[test]
    fn a_token_from_a_file_can_have_any_encoding() {
        for mark in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
            let file = encode_like(mark, "token\r\nmore");
            assert_eq!(first_line(file.as_slice()).unwrap().trim(), "token");
        }
    }
}
