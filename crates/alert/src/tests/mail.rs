//! Mail servers with TLS, and the sender.

use std::sync::{Arc, Mutex};

use config::address::mailbox;
use config::{Mail, Secret};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufStream};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::{Clock, alert, observe, sample, seconds, with_alerts};
use crate::mail::{default_sender, send};

type Commands = Arc<Mutex<Vec<String>>>;

/// A mail server with a self-signed certificate for `localhost`. It records the commands that it gets over TLS.
async fn serve(listener: TcpListener, tls: TlsAcceptor, has_starttls: bool, commands: Commands) {
    while let Ok((connection, _)) = listener.accept().await {
        // Clients may disconnect early.
        let _ = if has_starttls {
            starttls(connection, &tls, &commands).await
        } else {
            converse(connection, &tls, &commands).await
        };
    }
}

async fn starttls(connection: TcpStream, tls: &TlsAcceptor, commands: &Commands) -> std::io::Result<()> {
    let mut connection = BufStream::new(connection);
    reply(&mut connection, "220 localhost").await?;
    connection.read_line(&mut String::new()).await?;
    reply(&mut connection, "250-localhost\r\n250 STARTTLS").await?;
    connection.read_line(&mut String::new()).await?;
    reply(&mut connection, "220 go on").await?;
    answer(&mut BufStream::new(tls.accept(connection.into_inner()).await?), commands).await
}

async fn converse(connection: TcpStream, tls: &TlsAcceptor, commands: &Commands) -> std::io::Result<()> {
    let mut connection = BufStream::new(tls.accept(connection).await?);
    reply(&mut connection, "220 localhost").await?;
    answer(&mut connection, commands).await
}

async fn answer(
    connection: &mut BufStream<impl AsyncRead + AsyncWrite + Unpin>,
    commands: &Commands,
) -> std::io::Result<()> {
    loop {
        let mut line = String::new();
        if connection.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        let answer = match line.split_whitespace().next() {
            Some("EHLO") => "250-localhost\r\n250 AUTH PLAIN",
            Some("AUTH") => "235 welcome",
            Some("DATA") => "354 go on",
            Some("MAIL" | "RCPT" | ".") => "250 yes",
            Some("QUIT") => "221 bye",
            _ => continue,
        };
        commands.lock().unwrap().push(line.trim_end().to_owned());
        reply(connection, answer).await?;
    }
}

async fn reply(connection: &mut (impl AsyncWrite + Unpin), text: &str) -> std::io::Result<()> {
    connection.write_all(format!("{text}\r\n").as_bytes()).await?;
    connection.flush().await
}

#[tokio::test]
async fn mail_needs_a_trusted_certificate() {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate: CertificateDer<'static> = params.self_signed(&key).unwrap().der().clone();
    let config = ServerConfig::builder_with_provider(Arc::new(healthcheck::tls::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], PrivatePkcs8KeyDer::from(key.serialize_der()).into())
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let mut trusted = RootCertStore::empty();
    trusted.add(certificate).unwrap();
    let nobody = RootCertStore::empty();
    let message = observe(
        &mut with_alerts(&[alert()]),
        &Clock::start().after(seconds(0)),
        &[sample("http", &[("web1", "x")], 1)],
    );
    let message = &message[0].message;

    // (scheme, parameters, trusted certificates, accepted)
    let cases = [
        ("smtps", "", &trusted, true),
        ("smtps", "", &nobody, false),
        ("smtp", "?tls=required", &trusted, true),
        ("smtp", "?tls=required", &nobody, false),
        ("smtp", "?tls=opportunistic", &trusted, true),
        ("smtp", "?tls=opportunistic", &nobody, false),
    ];
    for (scheme, parameters, trusted, accepted) in cases {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let commands = Commands::default();
        let server = tokio::spawn(serve(listener, acceptor.clone(), scheme == "smtp", Arc::clone(&commands)));
        let mail = Mail {
            to: vec!["ops@example.com".parse().unwrap()],
            from: None,
            password: None,
            server: Secret::new(
                format!("{scheme}://me:p%40ss@localhost:{port}/director{parameters}").parse().unwrap(),
            ),
        };
        let sent = send(&mail, 0, "litsha21", message, trusted.clone()).await;
        server.abort();
        let name = format!("{scheme}{parameters}, {accepted}");
        let commands = commands.lock().unwrap();
        if accepted {
            sent.unwrap();
            // Base64 of "\0me\0p@ss".
            let expected = ["EHLO director", "AUTH PLAIN AG1lAHBAc3M=", "MAIL FROM:<lvsd@litsha21>"];
            assert_eq!(commands[..3], expected, "{name}");
        } else {
            assert_eq!(
                sent.unwrap_err().why,
                "self-signed certificate; add it to the trusted ones",
                "{name}"
            );
            assert_eq!(*commands, ["EHLO director"], "{name}");
        }
    }
}

#[tokio::test]
async fn mail_goes_from_and_to_domains_with_underscores() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = format!("smtp://{}", listener.local_addr().unwrap());
    let to = ["ops@mail_gw.corp", "On call <oncall@example.com>"].map(|text| mailbox(text).unwrap());
    let mail =
        Mail { to: to.into(), from: None, server: Secret::new(server.parse().unwrap()), password: None };
    let samples = [sample("http", &[("web1", "x")], 1)];
    let messages = observe(&mut with_alerts(&[alert()]), &Clock::start().after(seconds(0)), &samples);

    let commands = Commands::default();
    let serve = async {
        let mut connection = BufStream::new(listener.accept().await?.0);
        reply(&mut connection, "220 localhost").await?;
        answer(&mut connection, &commands).await
    };
    let (sent, _) = tokio::join!(send(&mail, 0, "lb_1", &messages[0].message, RootCertStore::empty()), serve);
    sent.unwrap();
    let commands = commands.lock().unwrap();
    assert_eq!(commands[1..4], ["MAIL FROM:<lvsd@lb_1>", "RCPT TO:<ops@mail_gw.corp>", "DATA"]);
}

#[test]
fn the_default_sender_has_a_full_domain() {
    // (node, name of the host, server, sender)
    let table = [
        ("lb1", Some("lb1.example.net"), "smtp://mx.example.com", "lvsd@lb1.example.net"),
        ("lb1", None, "smtp://mx.example.com", "lvsd@example.com"),
        ("lb1.example.org", None, "smtp://mx.example.com", "lvsd@lb1.example.org"),
        ("lb1", Some("lb1.example.net"), "smtps://me%40example.org:x@mx.example.com", "me@example.org"),
        ("lb1", None, "smtps://me:x@mx.example.com", "lvsd@example.com"),
        ("lb1", None, "smtp://localhost", "lvsd@lb1"),
        ("lb1", None, "smtp://[::1]", "lvsd@lb1"),
        ("lb_1", None, "smtp://localhost", "lvsd@lb_1"),
        ("lb1", Some("lb1.my_corp.net"), "smtp://mx.example.com", "lvsd@lb1.my_corp.net"),
    ];
    for (node, host, server, expected) in table {
        let sender =
            default_sender(node, host, &server.parse().unwrap(), &"ops@example.com".parse().unwrap());
        assert_eq!(sender.unwrap().to_string(), expected, "{node}, {host:?}, {server}");
    }
}
