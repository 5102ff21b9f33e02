//! Two directors and a witness on loopback addresses.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;

use failover::Role;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::{JoinHandle, yield_now};

use super::encrypted::{MAX_FRAME, MAX_WITNESS_REQUEST};
use super::*;
use crate::peers::key_store::{KEY_FILE, PINS_FILE};
use crate::peers::{Identity, JoinStream, KeyHash, Trust, listener};

const PATIENCE: Duration = Duration::from_secs(30);

struct Node {
    calls: Calls,
    settings: Settings,
    directory: TempDir,
    listener: JoinHandle<anyhow::Result<()>>,
}

impl Node {
    /// Starts a node that answers with the first letter of the topic, the caller and the start of the request.
    fn start(index: usize, port: u16) -> Self {
        let nodes = [(0_u8, "a", Role::Director), (1, "B", Role::Director), (2, "w", Role::Witness)].map(
            |(id, name, role)| {
                let links = vec![IpAddr::from([127, 0, 64, id + 1])];
                let id = NodeId::new(id.into()).unwrap();
                (Peer { id, member: MemberId::of_slot(id), key: None, name: name.into(), links }, role)
            },
        );
        let (me, role) = nodes[index].clone();
        let settings = Settings {
            cluster: "web".into(),
            me: me.id,
            keys: KeyRing::parse("auth 1\n1 sha256 0123456789abcdef0123456789abcdef\n").unwrap(),
            port,
            own: me.links,
            peers: (role == Role::Director).then(|| nodes[1 - index].0.clone()).into_iter().collect(),
            nodes: nodes.into(),
            vips: Vec::new(),
            connections: false,
        };
        let directory = TempDir::new().unwrap();
        let calls = Calls::load(directory.path(), &settings);
        calls.configure(Some(settings.clone().into()));
        for (topic, letter) in [(Topic::Alert, "A"), (Topic::Rollout, "R")] {
            let mut incoming = calls.incoming(topic);
            tokio::spawn(async move {
                while let Some(Call { caller, request, reply, .. }) = incoming.recv().await {
                    drop(reply.send(format!("{letter} {caller} ").bytes().chain(request).take(64).collect()));
                }
            });
        }
        let callee = calls.clone();
        let serve = move |node, first, reader, writer| callee.clone().answer(node, first, reader, writer);
        let listener =
            tokio::spawn(listener::listen(settings.clone().into(), settings.own[0], calls.clone(), serve));
        Self { calls, settings, directory, listener }
    }

    async fn allow(&self) -> String {
        let pins = self.calls.collect_keys(&[]).await.unwrap();
        self.calls.pin(pins.clone()).await.unwrap();
        pins.fingerprint()
    }

    async fn call(&self, node: &str) -> Result<String, CallError> {
        self.calls.call_encrypted(node, b"password", PATIENCE).await.map(|it| String::from_utf8(it).unwrap())
    }

    async fn call_plain(&self, index: usize, topic: Topic) -> Option<Vec<u8>> {
        self.calls.call(&self.settings.nodes[index].0, topic, b"text", PATIENCE).await
    }

    fn configure(&mut self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.settings);
        self.calls.configure(Some(self.settings.clone().into()));
    }

    fn trust_after_restart(&self) -> Option<Arc<Trust>> {
        Calls::load(self.directory.path(), &self.settings).trust().borrow().clone()
    }
}

/// Starts nodes that have pinned each other. The listener keeps other tests from choosing their port.
async fn cluster() -> ([Node; 3], TcpListener) {
    let spare = TcpListener::bind("127.0.64.9:0").await.unwrap();
    let nodes = [0, 1, 2].map(|index| Node::start(index, spare.local_addr().unwrap().port()));
    yield_now().await;
    let fingerprint = nodes[0].allow().await;
    for node in &nodes {
        assert_eq!(node.allow().await, fingerprint);
    }
    (nodes, spare)
}

#[tokio::test]
async fn nodes_call_each_other_only_while_both_have_pins() {
    let ([a, b, w], _port) = cluster().await;
    assert_eq!(a.call("w").await.unwrap(), "R a password");
    assert_eq!(w.call("b").await.unwrap(), "R w password");
    assert_eq!(a.call("c").await, Err(CallError::NotPinned));
    b.calls.unpin().await.unwrap();
    assert!(b.trust_after_restart().is_none());
    assert_eq!(a.call("B").await, Err(CallError::OffThere));
    assert_eq!(b.call("a").await, Err(CallError::OffHere));
    b.allow().await;
    assert_eq!(b.call("a").await.unwrap(), "R B password");
    w.listener.abort();
    drop(w.listener.await);
    assert!(matches!(a.call("w").await, Err(CallError::Unreachable { .. })));
    assert!(a.calls.collect_keys(&[]).await.is_err());
}

#[tokio::test]
async fn a_new_key_is_refused_until_it_is_pinned() {
    let ([a, b, _w], _port) = cluster().await;
    let former = a.allow().await;
    fs::remove_file(b.directory.path().join(KEY_FILE)).unwrap();
    assert_ne!(b.allow().await, former);
    assert_eq!(a.call("B").await, Err(CallError::OtherKey));
    assert_eq!(b.call("a").await, Err(CallError::KeyRefused));
    a.allow().await;
    assert!(a.call("B").await.is_ok());
}

#[tokio::test]
async fn a_witness_cannot_pose_as_a_director() {
    let ([a, b, mut w], _port) = cluster().await;
    let own_keys = w.trust_after_restart();
    w.configure(|it| it.me = b.settings.me);
    assert_eq!(w.call_plain(0, Topic::Alert).await, None);
    w.configure(|it| it.own.clone_from(&b.settings.own));
    // An honest node would stop calling, since its key is not that of its name.
    w.calls.keys.trust.send_replace(own_keys);
    assert_eq!(w.call("a").await, Err(CallError::KeyRefused));

    // The director's public key does not help without its private key.
    let mut trust = Arc::into_inner(b.trust_after_restart().unwrap()).unwrap();
    Arc::make_mut(&mut Arc::get_mut(&mut trust.own).unwrap().tls).key =
        Arc::clone(&w.calls.trust().borrow().as_ref().unwrap().own.tls.key);
    b.calls.keys.trust.send_replace(Some(trust.into()));
    assert!(b.call("a").await.is_err());
    assert!(a.call("B").await.is_err());
}

#[tokio::test]
async fn plain_calls_are_only_between_directors_and_never_about_rollouts() {
    let ([a, _b, w], _port) = cluster().await;
    assert_eq!(a.call_plain(1, Topic::Alert).await.unwrap(), b"A a text");
    assert_eq!(a.call_plain(2, Topic::Alert).await, None);
    assert_eq!(w.call_plain(0, Topic::Alert).await, None);
    assert_eq!(a.call_plain(1, Topic::Rollout).await, None);
    let (_, mut reader, mut writer) =
        open(&a.settings, &a.settings.peers[0], Message::EncryptedCall, PATIENCE).await.unwrap();
    writer.send_parts(Text::Plain, b"text").await.unwrap();
    assert!(reader.receive_parts(PATIENCE).await.is_err());
}

#[tokio::test]
async fn the_callee_limits_the_requests_of_a_witness() {
    let ([a, _b, mut w], _port) = cluster().await;
    assert!(a.calls.call_encrypted("w", &vec![0; MAX_FRAME], PATIENCE).await.is_ok());
    w.configure(|it| it.nodes[2].1 = Role::Director);
    w.allow().await;
    let request = vec![0; MAX_WITNESS_REQUEST + 1];
    assert!(w.calls.call_encrypted("a", &request[1..], PATIENCE).await.is_ok());
    assert!(matches!(w.calls.call_encrypted("a", &request, PATIENCE).await, Err(CallError::NoAnswer(_))));
}

#[tokio::test]
async fn the_network_sees_neither_request_nor_answer() {
    async fn relay(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> String {
        let mut seen = Vec::new();
        while let Ok(length @ 1..) = from.read_buf(&mut seen).await {
            to.write_all(&seen[seen.len() - length..]).await.unwrap();
        }
        String::from_utf8_lossy(&seen).into_owned()
    }
    let ([mut a, b, _w], proxy) = cluster().await;
    a.configure(|it| it.nodes[1].0.links = vec![proxy.local_addr().unwrap().ip()]);
    let (answer, (sent, received)) = tokio::join!(a.call("B"), async {
        let (mut client, from) = proxy.accept().await.unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((from.ip(), 0).into()).unwrap();
        let mut server = socket.connect((b.settings.own[0], b.settings.port).into()).await.unwrap();
        let client = client.split();
        let server = server.split();
        tokio::join!(relay(client.0, server.1), relay(server.0, client.1))
    });
    assert_eq!(answer.unwrap(), "R a password");
    assert!([sent, received].iter().all(|it| it.starts_with("lvss") && !it.contains("password")));
}

#[tokio::test]
async fn a_signature_counts_if_both_pin_and_file_name_a_director() {
    let ([mut a, b, w], _port) = cluster().await;
    let [of_a, of_b, of_w] = [&a, &b, &w].map(|it| it.trust_after_restart().unwrap().sign(b"1"));
    let trust = a.trust_after_restart().unwrap();
    assert!(trust.is_signed_by_director("a", b"1", &of_a) && trust.is_signed_by_director("B", b"1", &of_b));
    assert!(!trust.is_signed_by_director("B", b"2", &of_b));
    assert!(!trust.is_signed_by_director("B", b"1", &of_w) && !trust.is_signed_by_director("w", b"1", &of_w));
    a.configure(|it| (it.nodes[1].1, it.nodes[2].1) = (Role::Witness, Role::Director));
    let trust = a.trust_after_restart().unwrap();
    assert!(!trust.is_director("B") && !trust.is_director("w"));
}

#[tokio::test]
async fn damaged_and_copied_files_are_not_used() {
    let ([a, b, _w], _port) = cluster().await;
    for file in [KEY_FILE, PINS_FILE] {
        fs::write(a.directory.path().join(file), "damaged").unwrap();
        assert!(a.trust_after_restart().is_none());
        a.allow().await;
        assert!(a.trust_after_restart().is_some());
    }
    let key = a.directory.path().join(KEY_FILE);
    assert_eq!(fs::metadata(&key).unwrap().mode() & 0o777, 0o600);
    fs::copy(key, b.directory.path().join(KEY_FILE)).unwrap();
    assert!(b.trust_after_restart().is_none());
    assert!(a.calls.collect_keys(&[]).await.unwrap_err().to_string().contains("the same key"));
}

#[tokio::test]
async fn new_settings_revoke_and_trust_keys_at_once() {
    let ([mut a, b, _w], _port) = cluster().await;
    let key = a.trust_after_restart().unwrap().key_of("B");
    a.configure(|it| it.nodes[1].0.key = Some([1; 32]));
    assert_eq!(b.call("a").await, Err(CallError::KeyRefused));
    assert!(a.calls.collect_keys(&[]).await.is_err());
    a.configure(|it| (it.nodes[1].0.name, it.nodes[1].0.key) = ("new".into(), key));
    assert_eq!(b.call("a").await.unwrap(), "R new password");
    assert_eq!(a.calls.trust().borrow().as_ref().unwrap().key_of("B"), None);
}

#[tokio::test]
async fn a_stranger_needs_a_handler_and_the_hash_and_delays_no_member() {
    let ([a, b, _w], _port) = cluster().await;
    let directory = TempDir::new().unwrap();
    let trust = a.trust_after_restart().unwrap();
    let identity = Identity::open(directory.path()).unwrap();
    let open = async || TcpStream::connect((a.settings.own[0], a.settings.port)).await.unwrap();
    let connect = async |hash| JoinStream::connect(open().await, &identity, hash).await;
    assert!(connect(trust.own_hash()).await.is_err());

    let mut strangers = a.calls.strangers(Purpose::Join, |_| true);
    let mut accept = async || Some(JoinStream::accept(strangers.recv().await?, &trust).await?.1);
    let (stream, key) = tokio::join!(connect(trust.own_hash()), accept());
    assert_eq!((stream.err(), key), (None, Some(identity.key())));
    let (stream, key) = tokio::join!(connect(KeyHash::of([1; 32])), accept());
    assert_eq!((stream.err(), key), (Some(CallError::OtherKey), None));

    let mut idle = Vec::new();
    while idle.len() < 64 {
        idle.push(open().await);
    }
    assert!(b.call("a").await.is_ok());
}
