//! How checks end: no server sees an error, and those that close first keep the `TIME_WAIT` state.

use std::io;
use std::time::Duration;

use healthcheck::{Check, Exchange, Http, Smtp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::contains;
use crate::http::http;
use crate::server::Step::{Read, Write};
use crate::server::{Script, accept, run_script};

/// How long a server waits before it closes the connection.
const PAUSE: Duration = Duration::from_millis(50);

/// Reads until the client closes the connection.
async fn read_to_end(mut connection: impl AsyncReadExt + Unpin) -> io::Result<()> {
    while connection.read(&mut [0; 4096]).await? > 0 {}
    Ok(())
}

#[tokio::test]
async fn no_server_sees_an_error() {
    const PAGE: Script = &[Read, Write("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nup")];
    const CHUNKS: Script = &[
        Read,
        Write("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nup\r\n0\r\n"),
        Write("A: b\r\n\r\n"),
    ];
    const ERROR: Script = &[Read, Write("HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\noops")];
    const MAIL: Script =
        &[Write("220 mail.example\r\n"), Read, Write("250 hi\r\n"), Read, Write("221 bye\r\n")];
    const GREETING: Script = &[Write("* OK ready\r\n"), Write("* more\r\n")];
    let get = |http| Check::Http(Box::new(http));
    let smtp = Check::Smtp(Smtp { hello: "director.example".to_owned() });
    let exchange = Exchange { tls: None, payload: "".into(), answer: contains("OK") };
    // (name, script, check, whether the server closes the connection first)
    let cases = [
        ("page", PAGE, get(http()), true),
        ("longer than the limit", PAGE, get(Http { max_body: 1, ..http() }), true),
        ("chunks", CHUNKS, get(http()), true),
        ("error page", ERROR, get(http()), true),
        ("mail", MAIL, smtp, true),
        ("greeting", GREETING, Check::Exchange(Box::new(exchange)), false),
    ];
    for (name, script, check, server_is_first) in cases {
        let (ends, mut ended) = mpsc::channel(1);
        let target = accept("127.0.0.1:0", move |mut connection| {
            let ends = ends.clone();
            async move {
                run_script(&mut connection, script).await;
                let is_first = timeout(PAUSE, connection.read(&mut [0])).await.is_err();
                connection.shutdown().await.unwrap();
                ends.send((is_first, read_to_end(connection).await)).await.unwrap();
            }
        });
        crate::probe(target.await, &crate::monitor(check, crate::LONG)).await;
        let (is_first, end) = ended.recv().await.unwrap();
        assert!(end.is_ok(), "{name}: {end:?}");
        assert_eq!(is_first, server_is_first, "{name}");
    }
}
