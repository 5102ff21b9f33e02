//! The health service of etcd.

use super::{Site, TLS, free_ports};

#[tokio::test]
#[ignore = "needs etcd"]
async fn etcd_is_serving_and_knows_no_other_service() {
    let (mut site, [port, tls_port, peer]) = (Site::new(), free_ports());
    let clients = format!("http://127.0.0.1:{port},https://127.0.0.1:{tls_port}");
    let peer = format!("http://127.0.0.1:{peer}");
    site.start(&format!(
        "etcd --listen-client-urls {clients} --advertise-client-urls {clients} --cert-file cert.pem --key-file key.pem \
         --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"
    ));
    for (port, keys) in [(port, "type = 'grpc'"), (tls_port, &format!("type = 'grpc', {TLS}"))] {
        site.until(port, keys, "L7OK SERVING").await;
        site.expect(port, &format!("{keys}, service = 'shop'"), "L7STS NOT_FOUND").await;
    }
    site.expect(tls_port, "type = 'grpc'", "L7RSP").await;
    site.expect(tls_port, "type = 'grpc', tls = true, ca = 'cert.pem'", "L6RSP certificate is for").await;
    site.stop();
    site.expect(port, "type = 'grpc'", "L4CON").await;
}
