//! Actions through the status page.

use std::fs;
use std::io;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::director::exchange;
use crate::network::Node;

pub const STATUS: &str = "[status]\nlisten = '127.0.0.1:8694'\ntoken_file = 'tokens'\n";
/// The secret of the token `lab`, which can operate.
pub const SECRET: &str = "0123456789abcdef0123456789abcdef";

pub fn write_file(node: &Node) {
    let path = node.directory().join("tokens");
    fs::write(&path, format!("lab operate {SECRET}\n")).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
}

pub fn connect(node: &Node) -> io::Result<TcpStream> {
    node.enter(|| TcpStream::connect("127.0.0.1:8694"))
}

pub fn request(path: &str, secret: &str) -> String {
    format!("POST {path} HTTP/1.0\r\nAuthorization: Bearer {secret}\r\n\r\n")
}

/// Returns the status and the body of the answer.
pub fn post(node: &Node, path: &str) -> io::Result<(u16, String)> {
    send(node, &request(path, SECRET))
}

/// Submits a form, and returns the status and the next page.
pub fn submit(node: &Node, path: &str, form: &str) -> io::Result<(u16, String)> {
    send(node, &format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{form}", form.len()))
}

fn send(node: &Node, request: &str) -> io::Result<(u16, String)> {
    let stream = connect(node)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    exchange(stream, request)
}
