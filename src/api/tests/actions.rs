//! Who can act over TCP.

use std::fs;

use futures_util::future::join_all;
use healthcheck::Credentials;
use reqwest::RequestBuilder;
use tempfile::NamedTempFile;

use super::*;
use crate::api::tls::Certificate;
use crate::api::{Access, serve_status};
use crate::config::CertificateFiles;
use crate::director::{Overridden, Prediction};

const DRAIN: &str = "/v1/realserver?service=http&realserver=a&override=drain";
const FORM: &str = "/action/realserver/http/litstat3";
const SELECTION: &str = "/action/realservers";
/// The callers, in the order of their rights. Those from `READ` on are names of tokens.
const CALLERS: [&str; 7] = ["nobody", "wrong", "password", "reader", "limited", "maintainer", "operator"];
const READ: usize = 3;
const LIMITED: usize = 4;
const MAINTAIN: usize = 5;
const OPERATE: usize = 6;

fn secret(name: &str) -> String {
    format!("MARKER{name:0>32}")
}

struct Server {
    url: String,
    client: reqwest::Client,
    file: NamedTempFile,
    events: Events,
}

impl Server {
    async fn start(has_password: bool, has_tokens: bool) -> Self {
        let (server, inbox) = Self::without_director(has_password, has_tokens, None).await;
        tokio::spawn(answer(inbox, server.events.clone()));
        server
    }

    async fn without_director(
        has_password: bool,
        has_tokens: bool,
        tls: Option<CertificateFiles>,
    ) -> (Self, mpsc::Receiver<Request>) {
        let (scheme, client) =
            tls.as_ref().map_or_else(|| ("http", client(|it| it)), |it| ("https", access::renew(it)));
        let file = NamedTempFile::new().unwrap();
        let roles = [("read", ""), ("maintain", "http"), ("maintain", ""), ("operate", "")];
        let lines = CALLERS[READ..]
            .iter()
            .zip(roles)
            .map(|(name, (role, services))| format!("{name} {role} {} {services}", secret(name)));
        fs::write(&file, lines.collect::<Vec<_>>().join("\n")).unwrap();
        let access = Access {
            credentials: has_password.then(|| Credentials {
                user: "user".to_owned(),
                password: secret("password").as_str().into(),
            }),
            token_file: has_tokens.then(|| file.path().to_owned()),
            certificate: tls.map(|it| Certificate::open(it).unwrap()),
            ..Access::default()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let events = Events::default();
        let (director, inbox) = mpsc::channel(1);
        tokio::spawn(serve_status(
            listener,
            access,
            view(rich(), &events).with_updates(director),
            std::future::pending(),
        ));
        (Self { url, client, file, events }, inbox)
    }

    fn request(&self, method: &str, path: &str, caller: &str) -> RequestBuilder {
        let request =
            self.client.request(method.to_uppercase().parse().unwrap(), format!("{}{path}", self.url));
        match caller {
            "nobody" => request,
            "password" => request.basic_auth("user", Some(secret(caller))),
            _ => request.bearer_auth(secret(caller)),
        }
    }

    async fn submit(&self, path: &str, fields: &str, caller: &str) -> (u16, String) {
        let token = if caller == "nobody" { String::new() } else { secret(caller) };
        send(self.request("post", path, "password").body(format!("{fields}&token={token}"))).await
    }

    async fn confirm(&self, page: &str) -> u16 {
        let ticket = page.split("name=\"ticket\" value=\"").nth(1).unwrap().split('"').next().unwrap();
        self.submit(FORM, &format!("ticket={ticket}"), "nobody").await.0
    }

    fn recorded(&self, kind: Kind) -> Vec<String> {
        self.events.since(0).into_iter().filter(|it| it.kind == kind).map(|it| it.what).collect()
    }
}

/// A director that records each command.
async fn answer(mut inbox: mpsc::Receiver<Request>, events: Events) {
    while let Some(request) = inbox.recv().await {
        let (what, token, reply) = match request {
            Request::SetStandby { standby, token, reply, .. } => (format!("standby {standby}"), token, reply),
            Request::MoveVip { target, token, reply, .. } => (format!("{target:?}"), token, reply),
            Request::SetOverride { commands, token, reply } => {
                let actions: Vec<_> =
                    commands.iter().map(|it| format!("{:?} {:?}", it.action, it.duration)).collect();
                events.record_command("", &actions.join(", "), token.as_deref());
                let done = commands[0].realserver != "pending";
                drop(reply.send(Ok(Overridden { done, message: String::new(), warnings: Vec::new() })));
                continue;
            }
            Request::Predict { reply, .. } => {
                drop(reply.send(Ok(Prediction {
                    effects: vec!["<the effect>".into()],
                    warnings: vec!["the risk".into()],
                    destination: Some("predicted".into()),
                })));
                continue;
            }
            _ => continue,
        };
        events.record_command("", &what, token.as_deref());
        drop(reply.send(Ok(what)));
    }
}

async fn send(request: RequestBuilder) -> (u16, String) {
    let answer = request.send().await.unwrap();
    assert!(answer.headers()["content-security-policy"].to_str().unwrap().contains("frame-ancestors 'none'"));
    assert_eq!(answer.status() == 401, answer.headers().contains_key("www-authenticate"));
    let status = answer.status().as_u16();
    let text = answer.text().await.unwrap();
    assert!(!text.contains("MARKER"), "{text}");
    (status, text)
}

/// Valid queries of a route that tokens can use, each with the first of the `CALLERS` who may send it.
fn queries(path: &str) -> &'static [(&'static str, usize)] {
    match path {
        "/v1/realserver" => &[
            ("service=http&realserver=a", LIMITED),
            ("service=https&realserver=a&weight=2", MAINTAIN),
            ("realserver=http/a", MAINTAIN),
            ("realserver=192.0.2.1&override=drain", MAINTAIN),
            ("service=http&realserver=a&local=true", OPERATE),
        ],
        "/v1/node" => &[("standby=true", OPERATE)],
        "/v1/vip/move" | "/v1/vip/release" => &[("vip=web", OPERATE)],
        _ => &[],
    }
}

async fn check_every_route(has_password: bool, has_tokens: bool) {
    let reads = ["/", "/vip/web", "/v1/openapi.json", "/metrics", "/v1/alerts", "/v1/events", "/v1/status"];
    let server = Server::start(has_password, has_tokens).await;
    let description = description();
    let paths = description["paths"].as_object().unwrap().iter();
    let routes =
        paths.flat_map(|(path, it)| it.as_object().unwrap().keys().map(move |method| (&**method, &**path)));
    let mut cases = Vec::new();
    let mut commands = 0;
    for (method, path) in routes.chain(reads.map(|it| ("get", it))).chain([("get", FORM)]) {
        for (rank, caller) in CALLERS.into_iter().enumerate() {
            if has_tokens && !queries(path).is_empty() {
                for (query, needed) in queries(path) {
                    let status = if rank < READ {
                        401
                    } else if rank < *needed {
                        403
                    } else {
                        200
                    };
                    commands += usize::from(status == 200);
                    cases.extend(
                        [true, false]
                            .map(|dry| (method, format!("{path}?{query}&dry_run={dry}"), caller, status)),
                    );
                    cases.push(("get", format!("{path}?{query}"), caller, 405));
                }
                continue;
            }
            let can_read = !has_password || caller == "password" || has_tokens && rank >= READ;
            let status = match path {
                _ if !can_read => 401,
                "/v1/alerts" => 503,
                _ if reads.contains(&path) || has_tokens && path == FORM => 200,
                _ => 404,
            };
            cases.push((method, path.to_owned(), caller, status));
        }
    }
    // Wrong tokens share their delay in batches, which stay below the limit of connections.
    cases.sort_by_key(|(_, _, caller, _)| *caller);
    for batch in cases.chunks(REMOTE.connections - 4) {
        let answers = join_all(
            batch.iter().map(|(method, path, caller, _)| send(server.request(method, path, caller))),
        )
        .await;
        for (case, (status, text)) in batch.iter().zip(answers) {
            assert_eq!(status, case.3, "{case:?}, password: {has_password}, tokens: {has_tokens}: {text}");
        }
    }
    assert_eq!(server.recorded(Kind::OperatorCommand).len(), commands);
}

#[tokio::test]
async fn every_route_admits_only_the_right_callers() {
    join_all(
        [(true, true), (true, false), (false, true), (false, false)]
            .map(|(password, tokens)| check_every_route(password, tokens)),
    )
    .await;
}

#[tokio::test]
async fn the_description_has_the_actions_and_their_security() {
    let server = Server::start(false, true).await;
    let description = openapi::description(&server.client, &server.url).await;
    let paths = description["paths"].as_object().unwrap().iter();
    let actions: Vec<_> = paths.filter_map(|(path, it)| Some((path, it.get("post")?))).collect();
    assert_eq!(actions.len(), 4);
    for (path, operation) in actions {
        assert_eq!(operation["security"], serde_json::json!([{ "token": [] }]));
        let (_, text) =
            send(server.request("post", &format!("{path}?{}&dry_run=true", queries(path)[0].0), "operator"))
                .await;
        assert!(text.contains("dry run: <the effect>") && text.contains("the risk"), "{text}");
        openapi::check(&description, "post", path, text.as_bytes());
    }
}

#[tokio::test]
async fn each_form_predicts_and_then_acts_once() {
    let table = [
        (FORM, "action=drain&weight=&for=2h", LIMITED, "Drain Some(7200s)"),
        (FORM, "action=weight&weight=5&for=", LIMITED, "Weight(5) None"),
        ("/action/realserver/https/a", "action=enable&weight=5&for=2h", MAINTAIN, "Enable None"),
        (SELECTION, "action=drain&name=http/a&name=http/b&name=http/a", LIMITED, "Drain None, Drain None"),
        (SELECTION, "action=enable&name=http/a&name=https/a", MAINTAIN, "Enable None, Enable None"),
        ("/action/node/litsha21", "action=standby", OPERATE, "standby true"),
        ("/action/node/litsha21", "action=online", OPERATE, "standby false"),
        ("/action/vip/web", "action=move&node=", OPERATE, "Node(\"predicted\")"),
        ("/action/vip/web", "action=move&node=b", OPERATE, "Node(\"b\")"),
        ("/action/vip/web", "action=release&node=b", OPERATE, "Anywhere"),
    ];
    let checks = table.map(async |(path, fields, needed, command)| {
        let server = Server::start(true, true).await;
        let pages = join_all(CALLERS.map(|caller| server.submit(path, fields, caller))).await;
        for (rank, (status, page)) in pages.iter().enumerate() {
            assert_eq!(*status, if rank < needed { 403 } else { 200 }, "{fields} {rank}");
            assert_eq!(page.contains("&#60;the effect") && page.contains("the risk"), rank >= needed);
        }
        assert_eq!(server.recorded(Kind::OperatorCommand), [""; 0]);
        assert_eq!(
            [server.confirm(&pages[needed].1).await, server.confirm(&pages[needed].1).await],
            [200, 409]
        );
        assert_eq!(
            server.recorded(Kind::OperatorCommand),
            [format!("{command}; by token {}", CALLERS[needed])]
        );
    });
    join_all(checks).await;
}

#[tokio::test]
async fn wrong_input_is_explained() {
    let server = Server::start(false, true).await;
    let table = [
        ("action=weight&weight=\"><x>", 400, "whole number"),
        ("action=drain&for=<x>", 400, "is not a time"),
        ("action=standby", 400, "choose one"),
        ("ticket=invented", 409, "expired"),
        (&"x".repeat(5000), 413, "limit"),
    ];
    for (fields, expected, part) in table {
        let (status, page) = server.submit(FORM, fields, "operator").await;
        assert!(status == expected && page.contains(part) && !page.contains("<x>"), "{status} {page}");
    }
    let too_many: Vec<_> = (0..201).map(|number| format!("name=http/{number}")).collect();
    for (names, part) in
        [("", "0 realservers are"), ("name=<x>", "SERVICE/NAME"), (&too_many.join("&"), "1 to 200")]
    {
        let (status, page) = server.submit(SELECTION, &format!("action=drain&{names}"), "operator").await;
        assert!(status == 400 && page.contains(part) && !page.contains("<x>"), "{status} {page}");
    }
    assert_eq!(send(server.request("get", "/action/vip/no", "nobody")).await.0, 404);
    assert_eq!(send(server.request("post", &format!("{DRAIN}&dryrun=true"), "operator")).await.0, 400);
}

#[tokio::test]
async fn other_origins_and_unknown_hosts_cannot_act() {
    let server = Server::start(true, true).await;
    let table = [
        ("sec-fetch-site", "same-origin", 200),
        ("sec-fetch-site", "same-site", 403),
        ("sec-fetch-site", "cross-site", 403),
        ("origin", &server.url, 200),
        ("origin", "http://127.0.0.1:1", 403),
        ("origin", "null", 403),
        ("host", "other.example", 421),
    ];
    for (name, value, status) in table {
        for path in [DRAIN, FORM] {
            let request = server
                .request("post", path, "operator")
                .body(format!("action=drain&token={}", secret("operator")));
            assert_eq!(send(request.header(name, value)).await.0, status, "{path} {name}: {value}");
        }
        let form = server.request("get", FORM, "password").header(name, value).send().await.unwrap();
        assert_eq!(form.headers()["referrer-policy"], "same-origin");
    }
    // Browsers repeat basic authentication by themselves.
    assert_eq!(
        send(server.request("post", DRAIN, "nobody").basic_auth("operator", Some(secret("operator"))))
            .await
            .0,
        401
    );
}

#[tokio::test]
async fn changes_of_the_file_apply_at_once() {
    let server = Server::start(false, true).await;
    let (_, page) = server.submit(FORM, "action=drain", "operator").await;
    let drain = async |caller| send(server.request("post", DRAIN, caller)).await.0;
    fs::write(&server.file, secret("operator")).unwrap();
    assert_eq!([drain("operator").await, drain("operator").await], [503, 503]);
    assert!(matches!(&server.recorded(Kind::Warned)[..], [only] if only.contains(":1: no token works")));
    fs::write(&server.file, format!("new operate {}", secret("new"))).unwrap();
    assert_eq!(tokio::join!(drain("operator"), server.confirm(&page), drain("new")), (401, 403, 200));
}

#[tokio::test]
async fn wrong_tokens_are_counted_and_lock_nobody_out() {
    let server = Server::start(false, true).await;
    let mut wrong = JoinSet::new();
    for total in [20, 40, 60] {
        wrong.extend((0..20).map(|_| send(server.request("post", DRAIN, "wrong"))));
        let sample = format!("\nlvsd_wrong_tokens_total {total}\n");
        let counted =
            async { while !send(server.request("get", "/metrics", "nobody")).await.1.contains(&sample) {} };
        tokio::time::timeout(Duration::from_secs(60), counted).await.unwrap();
        assert_eq!(send(server.request("post", DRAIN, "operator")).await.0, 200);
    }
    assert!(wrong.join_all().await.iter().all(|(status, _)| *status == 401));
    assert_eq!(server.recorded(Kind::Warned).len(), 2);
}

#[tokio::test]
async fn a_flood_of_wrong_tokens_does_not_cut_off_an_action() {
    let (server, mut inbox) = Server::without_director(false, true, None).await;
    let action = tokio::spawn(send(server.request("post", "/v1/node?standby=true", "operator")));
    let reply = loop {
        if let Request::SetStandby { reply, .. } = inbox.recv().await.unwrap() {
            break reply;
        }
    };
    // The clock stands still while a blocking task runs, so that no wrong token gets its answer.
    tokio::time::pause();
    let (_end, ended) = oneshot::channel::<()>();
    tokio::task::spawn_blocking(|| ended.blocking_recv());
    let mut wrong = Vec::new();
    for _ in 0..REMOTE.streams + 2 * REMOTE.connections {
        let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
        let head = format!("POST {DRAIN} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer wrong\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        wrong.push(stream);
        if wrong.len() % 16 == 0 {
            // The server accepts connections in order.
            server.request("get", "/healthz", "nobody").send().await.unwrap();
        }
    }
    wrong[0].set_read_timeout(Some(Duration::from_secs(25))).unwrap();
    assert_eq!(wrong[0].read(&mut [0]).unwrap(), 0, "the flood has reached its limit");
    drop(reply.send(Ok(String::new())));
    assert_eq!(action.await.unwrap().0, 200);
}

#[tokio::test]
async fn forms_show_quoted_words_as_code() {
    let (_, page) = Server::start(false, true).await.submit(FORM, "action=drain", "reader").await;
    assert!(page.contains("the role <code>maintain</code> or <code>operate</code></p>"), "{page}");
}

#[tokio::test]
async fn a_pending_override_is_no_success() {
    let server = Server::start(false, true).await;
    let (_, page) = server.submit("/action/realserver/http/pending", "action=drain", "operator").await;
    assert_eq!(server.confirm(&page).await, 409);
    assert_eq!(send(server.request("post", "/v1/realserver?realserver=pending", "operator")).await.0, 409);
    assert_eq!(server.recorded(Kind::OperatorCommand).len(), 2);
}

#[tokio::test]
async fn scripts_and_forms_act_over_https() {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["status.crt", "status.key"].map(|name| directory.path().join(name));
    let (server, inbox) =
        Server::without_director(true, true, Some(CertificateFiles { certificate, key })).await;
    tokio::spawn(answer(inbox, server.events.clone()));
    // (caller, host, host of the origin, status); the certificate has the name status.example.com.
    let table = [
        ("operator", "status.example.com", "status.example.com", 200),
        ("password", "status.example.com", "status.example.com", 401),
        ("operator", "status.example.com", "example.com", 403),
        ("operator", "example.com", "example.com", 421),
    ];
    for (caller, host, origin, status) in table {
        let request = server.request("post", DRAIN, caller).header("host", host);
        let answer = send(request.header("origin", format!("https://{origin}"))).await;
        assert_eq!(answer.0, status, "{caller} {host} {origin}");
    }
    let (_, page) = server.submit(FORM, "action=enable", "limited").await;
    assert_eq!(server.confirm(&page).await, 200);
    let plain = server.client.post(server.url.replace("https", "http") + DRAIN);
    assert!(plain.bearer_auth(secret("operator")).send().await.is_err());
    assert_eq!(
        server.recorded(Kind::OperatorCommand),
        ["Drain None; by token operator", "Enable None; by token limited"]
    );
}

#[tokio::test]
async fn parameters_in_the_body_are_refused_and_other_bodies_are_harmless() {
    let server = Server::start(false, true).await;
    let post = async |body: &'static str| send(server.request("post", DRAIN, "operator").body(body)).await;
    for body in [
        "dry_run=true",
        "dry_run: true",
        "why=upgrade&dry%5Frun=true\n",
        r#"{"dryRun": true}"#,
        "\u{feff}{'why': 'upgrade', dry_run: True}",
        "--x\r\nContent-Disposition: form-data; name=\"dry_run\"\r\n\r\ntrue\r\n--x--\r\n",
    ] {
        let (status, text) = post(body).await;
        assert!(status == 400 && text.contains("/v1/realserver?dry_run=VALUE"), "{body}: {text}");
    }
    assert!(server.recorded(Kind::OperatorCommand).is_empty());
    for body in ["", "{}", "null", "why=dry_run", r#"{"labels": {"service": "http"}}"#] {
        assert_eq!(post(body).await.0, 200, "{body}");
    }
    assert_eq!(server.recorded(Kind::OperatorCommand).len(), 5);
}

#[tokio::test]
async fn a_selection_of_long_names_returns_unchanged_after_its_ticket_has_expired() {
    let server = Server::start(false, true).await;
    let names: Vec<_> = (0..200).map(|number| format!("name=http/{number:0>200}")).collect();
    let fields = format!("action=weight&weight=7&for=2h&{}", names.join("&"));
    assert_eq!(send(server.request("get", &format!("{SELECTION}?{fields}"), "nobody")).await.0, 200);

    let (_, prediction) = server.submit(SELECTION, &fields, "operator").await;
    let hidden = regex::Regex::new(r#"type="hidden" name="(\w+)" value="([^"]*)""#).unwrap();
    let carried: Vec<_> =
        hidden.captures_iter(&prediction).map(|it| format!("{}={}", &it[1], &it[2])).collect();
    let expired = carried.join("&").replace("ticket=", "ticket=x");
    let (_, form) = server.submit(SELECTION, &expired, "nobody").await;
    assert_eq!(form.matches("\" checked>").count(), 200);
    for part in ["\"weight\" required checked", "value=\"7\"", "value=\"2h\""] {
        assert!(form.contains(part), "{part}");
    }
}
