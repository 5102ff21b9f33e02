//! Apache and lighttpd, compared with curl.

use crate::servers::{Site, free_ports};

/// The command that prints the status which a client of this site gets.
fn curl(scheme: &str, name: &str, port: u16) -> String {
    format!(
        "curl -qsk -o /dev/null -w '%{{http_code}}' --resolve {name}:{port}:127.0.0.1 {scheme}://{name}:{port}/page"
    )
}

#[tokio::test]
#[ignore = "needs Apache"]
async fn apache_needs_host_and_sni_and_can_have_a_p521_key() {
    let mut site = Site::new();
    let [port] = free_ports();
    site.write("page", "up");
    site.run("openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-521 -subj /CN=p521.example -keyout p521-key.pem -out p521-cert.pem");
    let modules = ["mpm_prefork", "authz_core", "alias", "ssl"]
        .map(|name| format!("LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n"));
    let host = |name: &str, prefix: &str, directive: &str| {
        format!(
            "<VirtualHost *>\nServerName {name}.example\nSSLEngine on\nSSLCertificateFile {prefix}cert.pem\n\
             SSLCertificateKeyFile {prefix}key.pem\n{directive}\n</VirtualHost>\n"
        )
    };
    let settings = [
        modules.concat(),
        format!(
            "ServerName localhost\nListen 127.0.0.1:{port}\nDefaultRuntimeDir .\nPidFile pid\nErrorLog errors\nDocumentRoot .\n"
        ),
        host("p521", "p521-", "SSLStrictSNIVHostCheck on"),
        host("server", "", ""),
        host("broken", "", "Redirect 503 /"),
    ];
    site.write("apache.conf", &settings.concat());
    site.start("apache2 -X -d $PWD -f apache.conf");
    let https = "type = 'https', path = '/page', verify = false";
    for (name, status, result) in [
        ("server.example", "200", "L7OK"),
        ("p521.example", "200", "L7OK"),
        ("broken.example", "503", "L7STS status 503"),
    ] {
        site.until_prints(&curl("https", name, port), status);
        site.expect(port, &format!("{https}, host = '{name}', sni = '{name}'"), result).await;
    }
    for (key, other) in [("host", "sni"), ("sni", "host")] {
        let result = Box::pin(site.check(port, &format!("{https}, {key} = 'server.example'"))).await;
        assert!(result.ends_with(&format!("`{key}` is set, but `{other}` is not")), "{result}");
    }
    let verified = "type = 'tls', sni = 'p521.example', ca = 'p521-cert.pem'";
    let result = Box::pin(site.check(port, verified)).await;
    assert!(result.contains("P-521"), "{result}");
}

#[tokio::test]
#[ignore = "needs lighttpd"]
async fn lighttpd_accepts_requests_without_content() {
    let mut site = Site::new();
    let [port] = free_ports();
    site.write("page", "up");
    site.write(
        "lighttpd.conf",
        &format!("server.document-root = var.CWD\nserver.bind = \"127.0.0.1\"\nserver.port = {port}\n"),
    );
    site.start("lighttpd -D -f lighttpd.conf");
    site.until_prints(&format!("{} --data ''", curl("http", "server.example", port)), "200");
    for method in ["GET", "HEAD", "OPTIONS", "POST"] {
        for version in ["1.0", "1.1"] {
            let keys = format!("type = 'http', path = '/page', method = '{method}', version = '{version}'");
            site.expect(port, &keys, "L7OK 200").await;
        }
    }
}
