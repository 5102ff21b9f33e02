//! HAProxy and lvsd get the same answers of an agent. `docs/recipes/agents.md` has the differences.

use std::fs;
use std::path::Path;
use std::time::Duration;

use healthcheck::{AgentReport, CheckContext, CheckId, Override, Prober};
use lvsd::config::Config;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixStream};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The state and the weight of a server whose configured weight is 10.
type Effect = (&'static str, u32);

/// Each answer adds to the earlier ones.
const SAME: [(&str, Effect); 17] = [
    ("50%\n", ("up", 5)),
    ("drain\n", ("drain", 5)),
    ("maint\n", ("maint", 5)),
    ("up 80%\n", ("maint", 8)),
    ("drain\n", ("drain", 8)),
    ("ready\r\n", ("up", 8)),
    ("0%\n", ("up", 0)),
    ("down #disk 50%\n", ("down", 0)),
    ("200%\n", ("down", 20)),
    ("UP,30%\t40%\n", ("up", 4)),
    ("fail\n", ("down", 4)),
    ("down up\n", ("up", 4)),
    ("stopped\n", ("down", 4)),
    ("up\nmaint\n", ("up", 4)),
    ("7 -5% unknown\n", ("up", 4)),
    ("\n", ("up", 4)),
    ("", ("up", 4)),
];

/// The effects in HAProxy 2.6 and in lvsd, each on a server that is up with its full weight.
const DIFFERENT: [(&str, [Effect; 2]); 8] = [
    ("0%", [("up", 10), ("up", 0)]),
    ("5%\n", [("up", 0), ("up", 1)]),
    ("50.5%\n", [("up", 10), ("up", 6)]),
    ("5000%\n", [("up", 256), ("up", 500)]),
    ("failed\n", [("up", 10), ("down", 10)]),
    ("down#disk\n", [("up", 10), ("down", 10)]),
    // HAProxy knows these from version 3.1 on.
    ("weight:50%\n", [("up", 10), ("up", 5)]),
    ("weight:20\n", [("up", 10), ("up", 20)]),
];

async fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// Answers the next client that sends its request.
async fn answer(agent: &TcpListener, line: &str) {
    loop {
        let (mut client, _) = agent.accept().await.unwrap();
        if client.read_u8().await.is_ok() {
            // The line and its FIN share a segment. HAProxy's reading of a line without a newline otherwise depends on their distance.
            socket2::SockRef::from(&client).set_tcp_cork(true).unwrap();
            return client.write_all(line.as_bytes()).await.unwrap();
        }
    }
}

async fn effect_in_haproxy(directory: &Path, agent: &TcpListener, line: &str) -> Effect {
    // HAProxy asks again when it has applied the first answer.
    for _ in 0..2 {
        answer(agent, line).await;
    }
    let mut socket = UnixStream::connect(directory.join("stats")).await.unwrap();
    socket.write_all(b"show servers state web\n").await.unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).await.unwrap();
    // `srv_op_state`, `srv_admin_state` and `srv_uweight`.
    let fields: Vec<_> = text.lines().nth(2).unwrap().split(' ').skip(5).collect();
    let state = match (fields[0], fields[1]) {
        (_, "1") => "maint",
        (_, "8") => "drain",
        ("0", "0") => "down",
        ("2", "0") => "up",
        _ => "unknown",
    };
    (state, fields[2].parse().unwrap())
}

async fn effect_in_lvsd(advice: &mut AgentReport, line: &str) -> Effect {
    let agent = listen().await;
    let address = agent.local_addr().unwrap();
    let file = format!(
        "[[service]]\nname = 'web'\naddress = 'none'\nrealservers = ['127.0.0.1']\n\
         monitor = {{ type = 'agent', port = {}, send = '?', interval = '1m', timeout = '30s' }}",
        address.port()
    );
    let config = Config::parse(Path::new("lvsd.toml"), file.as_bytes()).unwrap();
    let (prober, held) = (Prober::new(1), CheckContext::new(CheckId::default(), mpsc::channel(1).0));
    let check = Box::pin(prober.check(address, &config.services[0].monitors[0], held));
    let (outcome, ()) = tokio::join!(check, answer(&agent, line));
    *advice = advice.after(outcome.reply.unwrap_or_default());
    let state = match advice.as_override() {
        Some(Override::Maintenance) => "maint",
        Some(Override::Drain) => "drain",
        Some(Override::Disable) => "removed",
        None if advice.is_down() => "down",
        None => "up",
    };
    (state, advice.weight(10))
}

async fn compare(directory: &Path, agent: TcpListener, server: TcpListener) {
    let mut advice = AgentReport::default();
    let mut effects = async |line: &str| {
        [effect_in_haproxy(directory, &agent, line).await, effect_in_lvsd(&mut advice, line).await]
    };
    assert_eq!(effects("up\n").await, [("up", 10); 2]);
    let mut client = UnixStream::connect(directory.join("web")).await.unwrap();
    let (mut open, _) = server.accept().await.unwrap();
    for (line, expected) in SAME {
        assert_eq!(effects(line).await, [expected; 2], "{line:?}");
        // `tests/lab/cluster/agent.rs` has an open connection through lvsd.
        client.write_u8(1).await.unwrap();
        assert_eq!(open.read_u8().await.ok(), Some(1), "{line:?}");
    }
    let mut found = Vec::new();
    for (line, _) in DIFFERENT {
        assert_eq!(effects("ready up 100%\n").await, [("up", 10); 2]);
        found.push((line, effects(line).await));
    }
    assert_eq!(found, DIFFERENT);
}

#[tokio::test]
#[ignore = "needs HAProxy"]
async fn answers_have_the_same_effect_except_for_the_documented_differences() {
    let directory = tempfile::tempdir().unwrap();
    let (path, agent, server) = (directory.path(), listen().await, listen().await);
    let file = format!(
        "global\n nbthread 1\n maxconn 10\n stats socket {0}/stats\n\
         listen web\n bind {0}/web\n timeout connect 1m\n timeout client 1m\n timeout server 1m\n timeout check 1m\n \
         server one {1} weight 10 agent-check agent-port {2} agent-inter 20ms agent-send ?\n",
        path.display(),
        server.local_addr().unwrap(),
        agent.local_addr().unwrap().port()
    );
    fs::write(path.join("haproxy.cfg"), file).unwrap();
    let mut haproxy = Command::new("/usr/sbin/haproxy");
    let _haproxy = haproxy.arg("-f").arg(path.join("haproxy.cfg")).kill_on_drop(true).spawn().unwrap();
    timeout(Duration::from_secs(60), compare(path, agent, server)).await.unwrap();
}
