use std::net::TcpListener;

use super::*;

fn config(port: u16, monitor: &str, realservers: u8) -> Config {
    let list: Vec<_> =
        (1..=realservers).map(|it| format!("{{ name = 'web{it}', address = '127.0.0.{it}' }}")).collect();
    let text = format!(
        "[[service]]\nname = 'http'\naddress = '192.0.2.1'\nport = {port}\nforward = 'dr'\n\
         monitor = {monitor}\nrealservers = [{}]",
        list.join(", ")
    );
    Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap()
}

#[tokio::test]
async fn only_new_and_changed_checks_are_tried() {
    const TCP: &str = "{ type = 'tcp' }";
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    let cases: [(_, _, &[&str]); 6] = [
        (TCP, 1, &[]),
        (TCP, 2, &["1 of 1 new or changed realservers would fail: connection refused (web2)"]),
        ("{ type = 'idle' }", 1, &["1 of 1 realservers would pass: connected"]),
        ("{ type = 'agent', address = '127.0.0.2', port = PORT }", 1, &["1 of 1 realservers gave no result"]),
        (
            "{ type = 'tcp', via = 'vip' }",
            2,
            &["1 of 2 realservers would pass", "gave no result: connection refused, tried without the VIP"],
        ),
        // These are more programs than slots.
        (
            "[{ type = 'tcp' }, { type = 'exec', command = '/bin/false' }]",
            40,
            &["40 of 40 realservers would fail"],
        ),
    ];
    for (monitor, realservers, expected) in cases {
        let new = config(port, &monitor.replace("PORT", &port.to_string()), realservers);
        let tried = Trial::new(&new, &config(port, TCP, 1)).run(Path::new("/nonexistent")).await;
        let text: String = tried.iter().map(ToString::to_string).collect();
        assert_eq!(text.lines().count(), expected.len(), "{text}");
        assert!(text.lines().zip(expected).all(|(line, expected)| line.contains(expected)), "{text}");
    }
}
