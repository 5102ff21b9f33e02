//! Two machines with servers for several protocols. Those of the first one work; those of the second one answer, but wrongly.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::thread;

use harness::network::{Lab, Node, Switch};

pub(super) const GOOD: &str = "10.0.0.11";
pub(super) const BAD: &str = "10.0.0.12";

/// Answers a line, and tells whether the server works.
type Protocol = fn(&str, bool) -> Vec<u8>;

pub(super) fn start(lab: &Lab, switch: &Switch) -> [Node; 2] {
    [("good", GOOD), ("bad", BAD)].map(|(name, address)| {
        let node = lab.node(name).link(switch, &format!("{address}/24"));
        let works = address == GOOD;
        let servers: [(u16, &str, Protocol); 3] =
            [(80, "", http), (110, "+OK\r\n", pop), (143, "* OK\r\n", imap)];
        for (port, greeting, protocol) in
            servers.into_iter().chain(works.then_some((8080, "", http as Protocol)))
        {
            let listener = node.enter(|| TcpListener::bind((address, port))).unwrap();
            thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    thread::spawn(move || converse(&stream, greeting, protocol, works));
                }
            });
        }
        for port in [7, 53] {
            let socket = node.enter(|| UdpSocket::bind((address, port))).unwrap();
            thread::spawn(move || {
                let mut buffer = [0; 512];
                while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                    let answer = if port == 53 {
                        pointer(&buffer[..length], works)
                    } else {
                        pick(works, "PONG\n", "BUSY\n")
                    };
                    let _ = socket.send_to(&answer, client);
                }
            });
        }
        node
    })
}

fn converse(mut stream: &TcpStream, greeting: &str, protocol: Protocol, works: bool) -> std::io::Result<()> {
    stream.write_all(greeting.as_bytes())?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    while let Some(line) = lines.next() {
        let is_http = greeting.is_empty();
        if is_http {
            lines.find(String::is_empty);
        }
        stream.write_all(&protocol(&line, works))?;
        if is_http || line.ends_with("QUIT") || line.ends_with("LOGOUT") {
            break;
        }
    }
    Ok(())
}

fn pick(works: bool, good: impl AsRef<[u8]>, bad: impl AsRef<[u8]>) -> Vec<u8> {
    if works { good.as_ref() } else { bad.as_ref() }.to_vec()
}

fn http(line: &str, works: bool) -> Vec<u8> {
    let body = match line.split(' ').nth(1).unwrap_or_default() {
        "/" => {
            return pick(
                works,
                "HTTP/1.0 302 Found\r\nLocation: /alive\r\n\r\n",
                "HTTP/1.0 302 Found\r\nLocation: /error\r\n\r\n",
            );
        }
        "/alive" => pick(works, "OK\n", "OK, but slow\n"),
        "/latin1" => pick(works, b"Pr\xeat", "Pr\u{ea}t"),
        "/json" => pick(works, r#"{"up": 3}"#, r#"{"up": 0}"#),
        _ => return b"HTTP/1.0 500 Error\r\n\r\n".to_vec(),
    };
    [format!("HTTP/1.0 200 OK\r\nContent-Length: {}\r\n\r\n", body.len()).into_bytes(), body].concat()
}

fn pop(line: &str, works: bool) -> Vec<u8> {
    let is_refused = line == "CAPA" || line.starts_with("PASS") && !(works && line == "PASS secret");
    pick(!is_refused, "+OK 0 0\r\n", "-ERR\r\n")
}

fn imap(line: &str, works: bool) -> Vec<u8> {
    let (tag, command) = line.split_once(' ').unwrap_or_default();
    let is_refused = command.starts_with("LOGIN") && !(works && command.contains("secret"));
    pick(!is_refused, format!("{tag} OK done\r\n"), format!("{tag} NO failed\r\n"))
}

/// A response with a PTR record (RFC 1035, section 4.1).
fn pointer(query: &[u8], works: bool) -> Vec<u8> {
    let name = pick(works, b"\x06router\x07example\x00", b"\x06switch\x07example\x00");
    let mut response = [query, &[0xc0, 12, 0, 12, 0, 1, 0, 0, 0, 60, 0, 16], &name].concat();
    response[2] |= 0x80;
    response[7] = 1;
    response
}
