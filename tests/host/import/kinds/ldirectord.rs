//! `ldirectord.cf`.

use super::{Import, import};

/// A service on this port with one realserver, and these lines from line 3 on.
fn service(port: u16, lines: &[&str]) -> Import {
    import(
        "ldirectord",
        format!("virtual=192.0.2.1:{port}\n\treal=10.0.0.1:{port} masq\n\t{}\n", lines.join("\n\t")),
    )
}

#[test]
fn checks_keep_the_defaults_of_ldirectord() {
    service(80, &[])
        .has(&[r#"status = "200-299", redirects = 7, interval = "10s", timeout = "30s", fall = 1, rise = 1"#])
        .notes(&[]);
    service(80, &["checktype=connect"])
        .has(&[r#""tcp", interval = "10s", timeout = "5s", fall = 1"#])
        .notes(&[]);
}

#[test]
fn what_follows_a_value_is_ignored_as_by_ldirectord() {
    service(80, &["persistent = 600s", "checkport=8080/tcp", "failurecount=3x", "receive = \"OK\";"])
        .has(&["persistent = \"600s\"", "port = 8080", "fall = 3", "contains = \"OK\""])
        .notes(&[]);
    import("ldirectord", "virtual=192.0.2.1:80\n\treal=10.0.0.1:80 gate -w 3\n")
        .has(&["weight = 3"])
        .notes(&[]);
    service(80, &["persistent=long"])
        .lacks("persistent")
        .notes(&["f:3: persistent=long: left out: this is not a valid number"]);
}

#[test]
fn an_expected_text_keeps_its_bytes() {
    import(
        "ldirectord",
        b"virtual=192.0.2.1:80\n\treal=10.0.0.1:80 masq\n\treceive=\"Pr\xeat\"\n\trequest=\"caf\xe9 1\"\n\
        \tservicename=\xc9lys\xe9e\n",
    )
    .has(&[r"matches = '(?-u)Pr\xEAt'", "path = \"/caf%E9%201\"", "name = \"Elysee\""])
    .notes(&[]);
}

#[test]
fn checks_log_in() {
    let login = ["login=\"u\"", "passwd=\"p\""];
    service(110, &login).has(&[r#"send = "USER u\r\nPASS p\r\nQUIT\r\n""#]).notes(&[]);
    service(993, &login).has(&["\"tls\"", r#"a LOGIN \"u\" \"p\"\r\n"#]).notes(&[]);
    service(21, &[login[0], login[1], "request=\"status\"", "receive=\"up\""])
        .has(&["PASS p", "^230"])
        .notes(&["f:1: FTP by NAT", "f:6: ...does not fetch /status"]);
    service(3306, &[login[0], login[1], "database=\"d\"", "request=\"SELECT * FROM t\""])
        .has(&[r#""mysql", user = "u", password_file = "mysql-192.0.2.1-3306.password", database = "d""#])
        .notes(&[
            "f:4: passwd: write the password of u into /etc/lvsd/mysql-",
            "f:6: ...does not send this query",
        ]);
    service(5432, &[login[0], "request=\"SELECT 1\""])
        .has(&[r#""postgresql", user = "u", interval"#])
        .notes(&[]);
}

#[test]
fn ftp_is_translated_only_by_nat() {
    service(21, &[]).has(&["ftp = true"]).notes(&["f:1: ...nf_nat_ftp"]);
    import("ldirectord", "virtual=192.0.2.1:21\n\treal=10.0.0.1:21 gate\n").lacks("ftp =").notes(&[]);
}

#[test]
fn the_interval_of_a_service_counts_only_with_fork() {
    service(80, &["checkinterval=2"]).has(&["interval = \"10s\""]).notes(&[]);
    service(80, &["checkinterval=2\nfork=yes"]).has(&["interval = \"2s\""]).notes(&[]);
}

#[test]
fn checks_go_where_ldirectord_sends_them() {
    let table = [
        ("virtual=1\n\treal=10.0.0.1:8080 gate\n\tchecktype=connect", r#""tcp", port = 8080"#),
        ("virtual=192.0.2.1:8080\n\treal=10.0.0.1 gate\n\tservice=http", "port = 80, "),
        (
            "virtual=192.0.2.1:7\n\treal=10.0.0.1:7 gate\n\tprotocol=udp\n\tservice=simpletcp\n\trequest=\"PING\\n\"",
            r#""udp", send = "PING\n""#,
        ),
        (
            "virtual=192.0.2.1:53\n\treal=10.0.0.1:53 gate\n\trequest=\"192.0.2.9\"\n\treceive=\"a.b.example\"",
            r#"record = "PTR", expect = "a.b.example""#,
        ),
        (
            "virtual=192.0.2.1:80\n\treal=10.0.0.1:80 gate 1 \"http://10.0.1.1:81/x\", \"ok\"",
            r#"path = "/x", address = "10.0.1.1", port = 81"#,
        ),
        (
            "virtual6=[2001:db8::1]:81\n\treal6=[2001:db8::2]:81 gate\n\tchecktype=external",
            r#""[2001:db8::1]", "81", "[2001:db8::2]", "81"]"#,
        ),
        ("virtual6=1\n\treal6=[2001:db8::2] gate", "family = \"ipv6\""),
    ];
    for (text, keys) in table {
        import("ldirectord", text).has(&[keys]).notes(&[]);
    }
}

#[test]
fn udp_has_neither_tcp_checks_nor_the_weight_0() {
    service(514, &["protocol=udp", "checktype=external", "checkcommand=/missing", "quiescent=yes"])
        .has(&["type = \"ping\""])
        .lacks("quiesce")
        .notes(&["f:1: ...removes failed realservers of UDP", "f:5: ...append_host = false"]);
}

#[test]
fn each_family_has_its_fallback() {
    let text = "fallback=10.0.0.9:80\nfallback6=[2001:db8::9]:80\nvirtual=192.0.2.1:80\n\treal=10.0.0.1:80 gate\n\
                virtual6=[2001:db8::1]:80\n\treal6=[2001:db8::2]:80 gate\n";
    import("ldirectord", text).has(&["fallback = \"10.0.0.9\"", "fallback = \"2001:db8::9\""]).notes(&[]);
    service(80, &["fallback=192.0.2.1:80 gate"]).has(&["fallback = \"127.0.0.1\""]).notes(&[]);
}

#[test]
fn mail_keeps_its_recipients_and_its_sender() {
    let text = "emailalert=\"a@example.com, b@example.com\"\nemailalertfrom=\"LVS Alerts\" <lvs@example.com>\n\
                virtual=192.0.2.1:80\n\treal=10.0.0.1:80 gate\nvirtual=192.0.2.1:25\n\treal=10.0.0.1:25 gate\n\temailalert=c@example.com\n";
    import("ldirectord", text)
        .has(&[
            r#"["a@example.com", "b@example.com"]"#,
            "<lvs@example.com>",
            "services = [\"http\"]",
            "[\"c@example.com\"]",
            "services = [\"smtp\"]",
        ])
        .notes(&[]);
}

#[test]
fn a_program_keeps_root_and_needs_no_request() {
    service(80, &["checktype=external", "request=\"alive\"", "checkcount=2"])
        .has(&[r#"], user = "root""#, "Not needed: checkcount, request"])
        .notes(&[]);
}

#[test]
fn the_request_of_a_replaced_check_is_noted() {
    for kind in ["service=ldap", "service=http_proxy"] {
        let result = service(389, &[kind, "request=\"a\"", "receive=\"b\""]);
        result.lacks("no effect").notes(&["f:3: ...no check for", "f:4: ...left out", "f:5: ...left out"]);
    }
}
