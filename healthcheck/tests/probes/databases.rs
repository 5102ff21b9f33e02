//! Answers that Debian's database servers do not give: those of MySQL 8, and damaged ones. `tests/host/servers` has the real servers.

use base64::prelude::{BASE64_STANDARD, Engine};
use healthcheck::{Check, Code, Database, DatabaseRole, Outcome, Tls, Trust};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Builder;

use crate::server::{Step, serve};
use crate::{check, monitor, probe};

type Kind = fn(Box<Database>) -> Check;

const PASSWORD: &str = "opensesame";

const GREETING: &[u8] = b"\x0a8.4.0\0\x01\0\0\0abcdefgh\0\xff\xff\xff\x02\0\xff\xdf\x15\0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0caching_sha2_password\0";

/// Created with `openssl genrsa 2048 | openssl rsa -pubout`.
const KEY: &str = "\
    MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA1/vlZ3w705pBwGtMHpwU\
    FU2KbWJIhLOaef58Z0csAbsuW3QbCryX4cq8/OsKrmUtRQ4m21I3Zj7uIg/9l3Ud\
    IpOHwnPqWttqzXLqxL4Y1bYFSma/z8EaDBQIPUNbic/YI5atvhGfxELbqNW7CXZH\
    8GblQ/Rts9IToHsFd/m5rsSnF137pDbd5MZHkGDrj377B4vBKPvWpAtBYeiPYT0K\
    4OQuloSwocqaYjn2Ry9XjhZlGfC/YLwRqUkNea4fXSWoDMQRgakKJYS8gtb7TsyV\
    53PixTu9VBh4w5sVpimsmsuswHUPWwJsk09bjAR0zyDN9jGbgEkJxp0zQBYVf/OD\
    LwIDAQAB";

const POSTGRESQL: &[u8] =
    b"R\0\0\0\x0c\0\0\0\x05saltR\0\0\0\x08\0\0\0\0Z\0\0\0\x05ID\0\0\0\x0b\0\x01\0\0\0\x01fZ\0\0\0\x05I";
const REDIS: &[u8] = b"+OK\r\n+PONG\r\n$13\r\nrole:master\r\n\r\n";

fn login(kind: Kind) -> Check {
    kind(Box::new(account()))
}

fn account() -> Database {
    let role = Some(DatabaseRole::Primary);
    Database { user: Some("lvsd".into()), password: Some(PASSWORD.into()), role, ..Database::default() }
}

/// Returns the result of a check that gets these answers, and what it has sent.
fn converse(login: Check, answers: &[u8]) -> (Outcome, Vec<u8>) {
    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = async {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut received = Vec::new();
            let _ = client.write_all(answers).await;
            let _ = client.shutdown().await;
            let _ = client.read_to_end(&mut received).await;
            received
        };
        tokio::join!(check(listener.local_addr().unwrap(), login, Code::L7Ok), server)
    })
}

fn packet(payload: &[u8]) -> Vec<u8> {
    [&payload.len().to_le_bytes()[..4], payload].concat()
}

fn mysql(challenges: &[&[u8]], read_only: &[u8]) -> Vec<u8> {
    let result = [b"\0", b"\x01", &b"\x03def"[..], b"\xfe", read_only, b"\xfe"];
    [&[GREETING], challenges, &result].concat().into_iter().flat_map(packet).collect()
}

/// The answers of a MySQL server that does not have the password in its cache.
fn mysql_with_key(key: &str) -> Vec<u8> {
    let key = format!("\x01-----BEGIN PUBLIC KEY-----\n{key}\n-----END PUBLIC KEY-----\n");
    mysql(&[b"\x01\x04", key.as_bytes()], b"\x010")
}

#[test]
fn answers_have_their_results_and_only_redis_gets_the_password() {
    let cases: [(Kind, &[u8], &str); 22] = [
        (Check::Mysql, &mysql(&[b"\x01\x03"], b"\x010"), "L7OK primary"),
        (Check::Mysql, &mysql_with_key(KEY), "L7OK primary"),
        (Check::Mysql, &mysql_with_key(&KEY[..40]), "L7RSP server's RSA key is not supported"),
        (Check::Mysql, &mysql(&[], b"\x03OFF"), "L7OK primary"),
        (Check::Mysql, &mysql(&[], b"\x07NO_LOCK"), "L7STS server is a replica, not a primary"),
        (
            Check::Mysql,
            &mysql(&[b"\xfemysql_clear_password\0"], b""),
            "L7STS server asks for the password in clear",
        ),
        (
            Check::Mysql,
            &mysql(&[b"\xfeclient_ed25519\0"], b""),
            "L7STS login with client_ed25519 is not supported",
        ),
        (Check::Mysql, &packet(b"\xff\x69\x04Host is blocked"), "L7STS ERROR 1129: Host is blocked"),
        (Check::Mysql, &mysql(&[], b"\xfb"), "L7RSP `read_only` is neither on nor off"),
        (Check::Mysql, &mysql(&[], b"\0"), "L7RSP `read_only` is neither on nor off"),
        (Check::Mysql, b"SSH-2.0\r\n", "L7RSP not an answer of MySQL"),
        (Check::Postgresql, POSTGRESQL, "L7OK primary"),
        (Check::Postgresql, b"R\0\0\0\x08\0\0\0\x03", "L7STS server asks for the password in clear"),
        (Check::Postgresql, b"SSH-2.0\r\n", "L7RSP not an answer of PostgreSQL"),
        (Check::Postgresql, &b"N\0\0\0\x05\0".repeat(20_000), "L7RSP answer is too long"),
        (Check::Redis, REDIS, "L7OK primary"),
        (
            Check::Redis,
            b"-ERR unknown command AUTH 'opensesame'\r\n",
            "L7STS ERR unknown command AUTH 'REDACTED'",
        ),
        (Check::Redis, &[b"-DENIED", &[b'.'; 1200][..], b"\r\n"].concat(), "L7STS DENIED"),
        (Check::Redis, &[b"+", &[b'\r'; 4000][..]].concat(), "L7RSP not an answer of Redis"),
        (Check::Redis, b"$00000000000000000009\r\n", "L7RSP not an answer of Redis"),
        (Check::Redis, &b"*1\r\n".repeat(8000), "L7RSP not an answer of Redis"),
        (Check::Redis, b"+OK\r\n+PO", "L7RSP closed without a complete answer"),
    ];
    for (kind, answers, expected) in cases {
        let (Outcome { code, detail, .. }, sent) = converse(login(kind), answers);
        assert!(format!("{code} {detail}").starts_with(expected), "{code} {detail}, not {expected}");
        assert!(
            login(kind).name() == "redis" || !String::from_utf8_lossy(&sent).contains(PASSWORD),
            "{expected}"
        );
    }
}

#[test]
fn a_role_does_not_disclose_a_similar_password() {
    let login = Database { password: Some("primary".into()), ..account() };
    for (read_only, detail) in [(b"\x010", "primary"), (b"\x011", "server is a replica, not a primary")] {
        let (outcome, _) = converse(Check::Mysql(Box::new(login.clone())), &mysql(&[], read_only));
        assert_eq!(&*outcome.detail, detail);
    }
}

#[test]
fn mysql_needs_no_known_role_unless_the_monitor_has_one() {
    let login = Check::Mysql(Box::new(Database { role: None, ..account() }));
    assert_eq!(converse(login, &mysql(&[], b"\xfb")).0.code, Code::L7Ok);
}

#[test]
fn mysql_without_tls_gets_a_login_that_does_not_depend_on_the_password() {
    let mut greeting = GREETING.to_vec();
    greeting[21] &= !0x08; // CLIENT_SSL
    let answers = [packet(&greeting), packet(b"\xff\x15\x04Access denied")].concat();
    let [first, second] = [PASSWORD, "another"].map(|password| {
        let tls = Some(Tls { server_name: None, trust: Trust::Anybody });
        let login = Database { tls, password: Some(password.into()), ..account() };
        let (outcome, sent) = converse(Check::Mysql(Box::new(login)), &answers);
        assert!(outcome.detail.starts_with("server does not offer TLS"), "{outcome:?}");
        sent
    });
    assert!(String::from_utf8_lossy(&first).contains("lvsd-needs-tls"));
    assert_eq!(first, second);
}

/// The result of `SHOW`, from words of the form `name=value`.
fn shown(variables: &str) -> Vec<u8> {
    let column = |text: &str| [&text.len().to_le_bytes()[..1], text.as_bytes()].concat();
    let mut result = [packet(b"\x02"), packet(b"\x03def"), packet(b"\x03def"), packet(b"\xfe")].concat();
    for variable in variables.split_whitespace() {
        result.extend(packet(&variable.split('=').flat_map(column).collect::<Vec<_>>()));
    }
    result.extend(packet(b"\xfe"));
    result
}

#[test]
fn only_a_galera_node_that_reports_a_refusal_fails() {
    let denied = || packet(b"\xff\x76\x04denied");
    let unready = || shown("wsrep_ready=OFF");
    let cases = [
        (shown("wsrep_on=ON"), unready(), "wsrep_ready is OFF"),
        (shown("wsrep_on=ON wsrep_reject_queries=ALL_KILL"), denied(), "wsrep_reject_queries is set"),
        (shown("wsrep_on=ON wsrep_reject_queries=NONE"), shown("wsrep_ready=ON"), "primary"),
        (shown("wsrep_on=ON wsrep_provider=none"), unready(), "primary"),
        (shown("wsrep_on=OFF"), unready(), "primary"),
        (shown("wsrep_on=ON"), denied(), "primary"),
        (shown(""), unready(), "primary"),
        (denied(), unready(), "primary"),
    ];
    for (settings, status, expected) in cases {
        let (outcome, _) = converse(login(Check::Mysql), &[mysql(&[], b"\x010"), settings, status].concat());
        assert!(outcome.detail.contains(expected), "{outcome:?}, not {expected}");
        assert_eq!(outcome.code.passed(), expected == "primary");
    }
}

#[test]
fn a_galera_donor_fails_only_with_synced_only() {
    let writers = Database { synced_only: true, ..account() };
    let readers = Database { role: None, ..writers.clone() };
    let cases = [
        (&account(), "wsrep_on=ON", "wsrep_ready=ON wsrep_local_state=2", true),
        (&writers, "wsrep_on=ON", "wsrep_ready=ON wsrep_local_state=2", false),
        (&writers, "wsrep_on=ON", "wsrep_ready=ON wsrep_local_state=3", false),
        (&writers, "wsrep_on=ON", "wsrep_ready=ON wsrep_local_state=4", true),
        (&writers, "wsrep_on=OFF", "wsrep_ready=OFF wsrep_local_state=0", true),
        (&readers, "wsrep_on=ON wsrep_dirty_reads=ON", "wsrep_ready=ON wsrep_local_state=2", false),
    ];
    for (account, settings, status, passes) in cases {
        let answers = [mysql(&[], b"\x010"), shown(settings), shown(status)].concat();
        let (outcome, _) = converse(Check::Mysql(Box::new(account.clone())), &answers);
        assert_eq!(outcome.code.passed(), passes, "{settings}, {status}: {outcome:?}");
    }
}

#[test]
fn only_a_redis_node_that_cannot_serve_readers_fails() {
    let lost = "master_link_status:down\r\nmaster_link_down_since_seconds:5";
    let new_of_6_0 = "master_link_status:down\r\nmaster_link_down_since_seconds:1800000000";
    let cases: [(&[&str], &str); 9] = [
        (&["-NOPERM"], "L7OK PONG"),
        (&[lost, "-MASTERDOWN no link"], "L7STS MASTERDOWN"),
        (&[lost, "-NOPERM", "cluster_enabled:0"], "L7OK PONG"),
        (&[new_of_6_0, "-NOPERM", "# Keyspace"], "L7STS replica has no data"),
        (&[new_of_6_0, "-NOPERM", "db0:keys=1"], "L7OK PONG"),
        (&["role:master", "cluster_enabled:1", "-NOPERM"], "L7OK PONG"),
        (&["role:master", "cluster_enabled:1", "cluster_state:fail", "-NOPERM"], "L7OK PONG"),
        (&["role:master", "cluster_enabled:1", "cluster_state:fail", "-CLUSTERDOWN"], "L7STS CLUSTERDOWN"),
        (&["role:master", "cluster_enabled:1", "cluster_state:fail", "-MOVED 1 a:1"], "L7OK PONG"),
    ];
    let frame = |text: &&str| {
        if text.starts_with('-') { format!("{text}\r\n") } else { format!("${}\r\n{text}\r\n", text.len()) }
    };
    for (replies, expected) in cases {
        let answers: String = ["PONG"].iter().chain(replies).map(frame).collect();
        let (Outcome { code, detail, .. }, _) = converse(Check::Redis(Box::default()), answers.as_bytes());
        assert!(format!("{code} {detail}").starts_with(expected), "{replies:?}: {code} {detail}");
    }
}

#[tokio::test]
async fn a_proxy_that_answers_only_ping_passes() {
    for script in [
        &[Step::Read, Step::Write("+PONG\r\n"), Step::Read],
        &[Step::Read, Step::Write("+PONG\r\n"), Step::Hang],
    ] {
        let timeout = std::time::Duration::from_secs(2);
        let start = std::time::Instant::now();
        let outcome = probe(serve(script).await, &monitor(Check::Redis(Box::default()), timeout)).await;
        assert!(start.elapsed() < timeout);
        assert_eq!(outcome.detail, "PONG");
    }
}

#[tokio::test]
async fn a_silent_server_times_out() {
    for kind in [Check::Mysql, Check::Postgresql, Check::Redis] {
        let outcome = check(serve(&[Step::Hang]).await, login(kind), Code::L7Timeout).await;
        assert_eq!(outcome.code, Code::L7Timeout);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn damaged_answers_cause_no_panic(place: Index, byte: u8) {
        let damaged = |valid: &[u8]| {
            let mut bytes = valid.to_vec();
            *place.get_mut(&mut bytes) = byte;
            bytes
        };
        // The tags and lengths of a key are at its beginning.
        let key = BASE64_STANDARD.decode(KEY).unwrap();
        let key = BASE64_STANDARD.encode([&damaged(&key[..34]), &key[34..]].concat());
        let switch = b"\xfemysql_native_password\0abcdefghijklmnopqrst\0";
        let cases: [(Kind, _); 4] = [
            (Check::Mysql, damaged(&mysql(&[switch], b"\x010"))),
            (Check::Mysql, mysql_with_key(&key)),
            (Check::Postgresql, damaged(POSTGRESQL)),
            (Check::Redis, damaged(REDIS)),
        ];
        for (kind, answers) in cases {
            let (outcome, _) = converse(login(kind), &answers);
            prop_assert!(!outcome.detail.contains("panic"), "{outcome:?}");
        }
    }
}
