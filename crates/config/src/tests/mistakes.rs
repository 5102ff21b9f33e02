//! Typical mistakes, and the remedies in their messages.

use super::{VIP, parse};

const SERVICE: &str = "name = 's'\naddress = '192.0.2.205'\nforward = 'nat'\n";

#[test]
fn a_service_that_cannot_work_gets_a_warning() {
    let exec = |arguments| format!("{{ type = 'exec', command = [{arguments}] }}");
    let udp = "53\nprotocol = 'udp'";
    let table = [
        ("80", "127.0.0.1:8080", "'tcp'", "write the director's own address"),
        ("443", "10.0.0.1", "'http'", "did you mean \"https\"?"),
        ("[443, 80]", "10.0.0.1", "'http'", "did you mean \"https\"?"),
        ("[80, 443]", "10.0.0.1", "'http'", ""),
        ("443", "10.0.0.1:80", "'http'", ""),
        ("443", "10.0.0.1", "{ type = 'http', port = 443 }", ""),
        ("80", "10.0.0.1", "'https'", "did you mean \"http\"?"),
        ("53", "10.0.0.1", "'udp'", "its monitor \"udp\" sends UDP"),
        ("53", "10.0.0.1", "['tcp', { type = 'dns', name = '.' }]", "its monitor \"dns\" sends UDP"),
        ("53", "10.0.0.1", "{ type = 'dns', name = '.', port = 53 }", ""),
        ("53\nprotocol = 'sctp'", "10.0.0.1", "'tcp'", "uses SCTP, but"),
        (udp, "10.0.0.1", "'tcp'", "its monitor \"tcp\" connects by TCP"),
        (udp, "10.0.0.1", "['udp', 'tcp']", "connects by TCP"),
        (udp, "10.0.0.1", "'ping'", ""),
        ("53\nprotocol = ['tcp', 'udp']", "10.0.0.1", "'tcp'", ""),
        ("80", "10.0.0.1", &exec("'/bin/true', '-H', '$HOST'"), "lvsd does not expand"),
        ("80", "10.0.0.1", &exec("'/bin/true', 'http://${host}/'"), "lvsd does not expand"),
        ("80", "10.0.0.1", &exec("'/bin/true', '^ok$', 'a$B'"), ""),
        ("80", "10.0.0.1", &exec("'/bin/sh', '-ec', 'test $PATH'"), ""),
    ];
    for (port, server, monitor, expected) in table {
        let text =
            format!("[[service]]\n{SERVICE}port = {port}\nrealservers = ['{server}']\nmonitor = {monitor}");
        let warnings: Vec<_> = parse(&text).unwrap().warnings().iter().map(ToString::to_string).collect();
        assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{text}\n{warnings:?}");
        assert!(warnings.concat().contains(expected), "{text}\n{warnings:?}");
    }
}

#[test]
fn an_error_names_the_correction() {
    let keys = format!("{SERVICE}port = 80\nrealservers = ['10.0.0.1']\nmonitor = 'tcp'\n");
    let valid = format!("{VIP}[[service]]\n{keys}");
    let cluster = "[cluster]\nname = 'c'\nnodes = [{ name = 'lb1.example.com', links = ['10.1.0.1'] }, { name = 'b', links = ['10.1.0.2'] }]";
    let table = [
        (valid.replace("address =", "vip ="), "write vip = \"web\""),
        (valid.replace("address = '192.0.2.205", "vip = '192.0.2.205/24"), "write vip = \"web\""),
        (valid.replace("address = '192.0.2.205", "vip = '192.0.2.9"), "address = \"192.0.2.9\""),
        (format!("{valid}\n{keys}"), "a line [[service]]"),
        (format!("{VIP}\n{keys}"), "a line [[service]]"),
        (
            valid.replace("'10.0.0.1'", "{ address = '10.0.0.1', name = 'a', name = 'b' }"),
            "remove one of them",
        ),
        (format!("{valid}[monitor]\ntype = 'http'"), "[service.monitor]"),
        (valid.replace("'tcp'", r#"{ type = "tcp", matches = "\d+" }"#), "use single quotes"),
        (
            format!("{VIP}prefer = {{ lb1.example.com = 200 }}\n{cluster}"),
            "quotes, as in \"lb1.example.com\"",
        ),
        (valid.replace("80", "80 ; web"), "comments begin with `#`"),
        (valid.replace("'tcp'", "'tcp' // web"), "comments begin with `#`"),
        (valid.replace("'tcp'", "tcp # a; b"), "put text in quotes"),
        (format!("```toml\n{valid}"), "Markdown"),
    ];
    for (text, expected) in table {
        let report = parse(&text).unwrap_err();
        assert!(report.contains(expected) && report.ends_with(" 1 problem"), "{text}\n{report}");
    }
}

#[test]
fn words_of_other_programs_get_the_right_name() {
    let valid =
        format!("{VIP}[[service]]\n{SERVICE}port = 80\nrealservers = ['10.0.0.1']\nmonitor = 'tcp'\n");
    let table = [
        (format!("{valid}[[frontend]]"), "lvsd has [[service]]"),
        (format!("{valid}[[backends]]"), "lvsd has [[pool]]"),
        (format!("{valid}[vrrp_instance.VI_1]"), "lvsd has [[vip]]"),
        (valid.replace("realservers", "backends"), "lvsd has `realservers`"),
        (valid.replace("monitor", "TCP_CHECK"), "lvsd has `monitor`"),
        (valid.replace("'tcp'", "{ type = 'tcp', inter = '2s' }"), "lvsd has `interval`"),
        (valid.replace("'10.0.0.1'", "{ address = '10.0.0.1', backup = true }"), "`fallback` of the"),
        (valid.replace("'tcp'", "{ type = 'tcp', retry = 1 }"), "add 1"),
        (format!("{valid}stick-table = 'ip'"), "lvsd has `persistent`"),
        (format!("{valid}mode = 'http'"), "lvsd has `protocol`"),
        (format!("{VIP}state = 'MASTER'"), "the cluster chooses the owner"),
        (format!("{valid}scheduler = 'roundrobin'"), "did you mean \"wrr\"?"),
        (format!("{valid}scheduler = 'leastconn'"), "did you mean \"wlc\"?"),
        (format!("{valid}protocol = 'http'"), "did you mean \"tcp\"?"),
        (valid.replace("'nat'", "'DR'"), "did you mean \"dr\"?"),
        (valid.replace("'tcp'", "'HTTP_GET'"), "did you mean \"http\"?"),
        ("vrrp_instance VI_1 {".to_owned(), "lvsd import keepalived"),
        ("frontend www".to_owned(), "the syntax of HAProxy"),
    ];
    for (text, expected) in table {
        let report = parse(&text).unwrap_err();
        assert!(report.contains(expected) && report.ends_with(" 1 problem"), "{text}\n{report}");
    }
}
