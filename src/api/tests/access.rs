//! TLS and passwords for the status page.

use std::fs;
use std::os::unix::fs::MetadataExt;

use healthcheck::Credentials;
use rustls::RootCertStore;

use super::*;
use crate::api::tls::Certificate;
use crate::api::{Access, serve_status};
use crate::config::CertificateFiles;

async fn start(access: Access) -> (SocketAddr, oneshot::Sender<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (end, ended) = oneshot::channel::<()>();
    let status = view(rich(), &Events::default());
    tokio::spawn(serve_status(listener, access, status, async { drop(ended.await) }));
    (address, end)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_health_probes_need_no_password() {
    let credentials = Credentials { user: "monitor".to_owned(), password: "s\u{e9}cret:1".into() };
    let (address, _end) = start(Access { credentials: Some(credentials), ..Access::default() }).await;
    let client = client(|it| it);
    // (path, user and password, status)
    let table = [
        ("/", None, 401),
        ("/", Some(("monitor", "s\u{e9}cret:1")), 200),
        ("/", Some(("monitor", "s\u{e9}cret:")), 401),
        ("/", Some(("other", "s\u{e9}cret:1")), 401),
        ("/v1/status", None, 401),
        ("/v1/status", Some(("monitor", "s\u{e9}cret:1")), 200),
        ("/metrics", None, 401),
        ("/no", None, 401),
        ("/healthz", None, 200),
        ("/readyz", None, 200),
    ];
    for (path, login, status) in table {
        let mut request = client.get(format!("http://{address}{path}")).header("Host", "example.com");
        if let Some((user, password)) = login {
            request = request.basic_auth(user, Some(password));
        }
        let answer = request.send().await.unwrap();
        assert_eq!(answer.status(), status, "{path} {login:?}");
        let challenge = answer.headers().get("www-authenticate").map(|value| value.to_str().unwrap());
        assert_eq!(challenge, (status == 401).then_some("Basic realm=\"lvsd\", charset=\"UTF-8\""), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_a_password_browsers_get_the_page_only_by_known_names() {
    let names = ["lb.example.com", "*.Example.org"].map(str::to_owned).into();
    let (address, _end) = start(Access { names, ..Access::default() }).await;
    let client = client(|it| it);
    let table = [
        ("192.0.2.1:8694", "/v1/status", 200),
        ("[2001:db8::1]:8694", "/v1/status", 200),
        ("localhost", "/", 200),
        ("LB.example.com.:8694", "/", 200),
        ("a.b.example.org", "/", 200),
        ("badexample.org", "/", 421),
        ("lb.example.com.example.net", "/", 421),
        ("example.com", "/v1/status", 421),
        ("example.com", "/v1/events", 421),
        ("no name", "/", 421),
        ("example.com", "/metrics", 200),
        ("example.com", "/healthz", 200),
        ("example.com", "/readyz", 200),
        ("example.com", "/v1/alerts", 503),
    ];
    for (host, path, status) in table {
        let request = client.get(format!("http://{address}{path}")).header("Host", host);
        let answer = request.header("Accept-Language", "en").send().await.unwrap();
        assert_eq!(answer.status(), status, "{host}{path}");
        let text = answer.text().await.unwrap();
        assert_eq!(text.contains(&format!("add names = [{host:?}] to [status]")), status == 421, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn programs_read_by_any_name() {
    let (address, _end) = start(Access::default()).await;
    let client = client(|it| it);
    // (method, path, language, status)
    let table = [
        ("GET", "/", None, 200),
        ("GET", "/v1/status", None, 200),
        ("GET", "/v1/events", None, 200),
        ("HEAD", "/v1/status", None, 200),
        ("GET", "/v1/status", Some(""), 421),
        ("POST", "/v1/reload", None, 421),
    ];
    for (method, path, language, status) in table {
        let mut request = client.request(method.parse().unwrap(), format!("http://{address}{path}"));
        if let Some(language) = language {
            request = request.header("Accept-Language", language);
        }
        let answer = request.header("Host", "example.com").send().await.unwrap();
        assert_eq!(answer.status(), status, "{method} {path} {language:?}");
    }
}

/// Writes a new certificate and its key, and returns a client that trusts only this certificate.
pub(super) fn renew(files: &CertificateFiles) -> reqwest::Client {
    renew_for(files, "status.example.com")
}

fn renew_for(files: &CertificateFiles, name: &str) -> reqwest::Client {
    let new = rcgen::generate_simple_self_signed(["127.0.0.1", name].map(str::to_owned)).unwrap();
    fs::write(&files.certificate, new.cert.pem()).unwrap();
    // The time of a change has a low resolution.
    let changed = || fs::metadata(&files.key).map(|file| (file.ctime(), file.ctime_nsec())).ok();
    let before = changed();
    while changed() == before {
        fs::write(&files.key, new.signing_key.serialize_pem()).unwrap();
    }
    let mut authorities = RootCertStore::empty();
    authorities.add(new.cert.der().clone()).unwrap();
    let tls = healthcheck::tls::client(authorities).unwrap();
    reqwest::Client::builder().tls_backend_preconfigured(tls).build().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_renewed_certificate_is_used_at_once() {
    let directory = tempfile::tempdir().unwrap();
    let files = CertificateFiles {
        certificate: directory.path().join("status.crt"),
        key: directory.path().join("status.key"),
    };
    let first = renew(&files);
    let certificate = Certificate::open(files.clone()).unwrap();
    let (address, _end) = start(Access { certificate: Some(certificate), ..Access::default() }).await;
    let url = format!("https://{address}/readyz");
    assert_eq!(first.get(&url).send().await.unwrap().text().await.unwrap(), "ready\n");
    assert!(client(|it| it).get(format!("http://{address}/readyz")).send().await.is_err(), "without TLS");

    let status_at = async |visitor: &reqwest::Client, host: &str| {
        let request = visitor.get(format!("https://{address}/")).header("Host", host);
        request.header("Accept-Language", "en").send().await.unwrap().status()
    };
    assert_eq!(status_at(&first, "status.example.com").await, 200);
    assert_eq!(status_at(&first, "example.com").await, 421);

    let second = renew_for(&files, "example.com");
    assert_eq!(status_at(&second, "example.com").await, 200);
    assert_eq!(status_at(&second, "status.example.com").await, 421);
    assert_eq!(second.get(&url).send().await.unwrap().status(), 200);
    assert!(first.get(&url).send().await.is_err(), "the certificate is another one");

    fs::write(&files.key, "damaged").unwrap();
    assert_eq!(second.get(&url).send().await.unwrap().status(), 200);
}
