//! The servers that the monitors of the recipes expect. PostgreSQL is real. The others are mocks, which end with the test's process.

use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::fs::{PermissionsExt, chown};
use std::{io, thread};

use harness::director::Director;
use harness::network::{Node, Process};
use harness::runtime;
use nix::sys::signal::Signal;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::cluster::database::{NOBODY, command};

/// The question for the SOA record of example.com, and such a record (RFC 1035, 4.1).
pub(super) const DNS_QUESTION: &[u8] = b"\x07example\x03com\0\0\x06\0\x01";
const DNS_RECORD: &[u8] = b"\xc0\x0c\0\x06\0\x01\0\0\0\x01\0\x16\0\0five 32-bit numbers.";

const SYSTEMCTL: &str = r#"#!/bin/sh
case "$4" in
haproxy | haproxy.service) printf 'LoadState=loaded\nActiveState=active\nSubState=running\n' ;;
*) printf 'LoadState=not-found\nActiveState=inactive\nSubState=dead\n' ;;
esac
"#;

pub(super) fn dns(node: &Node, address: Ipv4Addr) {
    const IS_RESPONSE: u8 = 0x80;
    const REFUSED: u8 = 5;

    let socket = node.enter(|| UdpSocket::bind((address, 53))).unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            let mut answer = query[..length].to_vec();
            answer[2] |= IS_RESPONSE;
            if answer.ends_with(DNS_QUESTION) {
                // The eighth byte counts the records.
                answer[7] = 1;
                answer.extend(DNS_RECORD);
            } else {
                answer[3] = REFUSED;
            }
            drop(socket.send_to(&answer, client));
        }
    });
}

pub(super) fn mail(node: &Node, tls: TlsAcceptor) {
    serve(node, 25, smtp);
    serve(node, 587, smtp);
    serve(node, 993, move |stream| imap(stream, tls.clone()));
}

async fn smtp(mut stream: TcpStream) -> io::Result<()> {
    stream.write_all(b"220 mail\r\n").await?;
    let mut line = [0; 512];
    while stream.read(&mut line).await? > 0 && line.starts_with(b"EHLO") {
        stream.write_all(b"250 mail\r\n").await?;
    }
    Ok(())
}

async fn imap(stream: TcpStream, tls: TlsAcceptor) -> io::Result<()> {
    let mut stream = tls.accept(stream).await?;
    stream.write_all(b"* OK ready\r\n").await?;
    stream.shutdown().await
}

fn serve<F>(node: &Node, port: u16, session: impl Fn(TcpStream) -> F + Send + 'static)
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let listener = node.enter(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))).unwrap();
    listener.set_nonblocking(true).unwrap();
    runtime().spawn(async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(session(stream));
        }
    });
}

/// Gives only this director a `systemctl` that knows the unit of the recipe.
pub(super) fn systemd_with_haproxy(director: &mut Director) {
    let program = director.config().with_file_name("systemctl");
    fs::write(&program, SYSTEMCTL).unwrap();
    fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
    let mount = format!("mount --bind {} /usr/bin/systemctl && exec \"$@\"", program.display());
    director.start_through(&["unshare", "--mount", "sh", "-c", &mount, "sh"]);
}

pub(super) struct Postgresql {
    servers: [Process; 2],
    _directory: TempDir,
}

impl Postgresql {
    pub(super) fn start(primary: &Node, replica: &Node) -> Self {
        let directory = tempfile::tempdir().unwrap();
        chown(directory.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        let setup = "initdb --no-sync --wal-segsize=1 -A trust -U lvsd primary \
                     && echo 'host all,replication all all trust' >primary/pg_hba.conf \
                     && cp -a primary replica && touch replica/standby.signal";
        assert!(command(directory.path(), setup).status().unwrap().success());
        let servers = [(primary, "primary"), (replica, "replica")].map(|(node, data)| {
            let line = format!("exec postgres -D {data} -F -h 0.0.0.0 -k '' -B 128 --jit=off --primary-conninfo='host=192.0.2.21 user=lvsd'");
            node.spawn("postgres", command(directory.path(), &line))
        });
        Self { servers, _directory: directory }
    }
}

impl Drop for Postgresql {
    fn drop(&mut self) {
        for server in &mut self.servers {
            server.signal(Signal::SIGQUIT);
            server.wait();
        }
    }
}
