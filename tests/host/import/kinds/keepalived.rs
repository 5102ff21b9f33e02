//! Services of keepalived.

use super::{Import, import};

/// A service with these lines, from line 2 on.
pub(super) fn service(lines: &str) -> Import {
    import("keepalived", format!("virtual_server 192.0.2.1 80 {{\n{lines}\nprotocol TCP\n}}\n"))
}

/// A realserver with these lines, from line 3 on.
pub(super) fn realserver(lines: &str) -> Import {
    service(&format!("real_server 10.0.0.1 80 {{\n{lines}\n}}"))
}

#[test]
fn checks_keep_the_defaults_of_keepalived() {
    let table = [
        ("TCP_CHECK { }", r#"interval = "60s", fast_interval = "1s", timeout = "5s", fall = 2, rise = 1"#),
        (
            "HTTP_GET { url { path / } }",
            r#"status = "200-299", version = "1.0", interval = "60s", fast_interval = "3s""#,
        ),
        (
            "DNS_CHECK { }",
            r#"record = "SOA", port = 80, interval = "60s", fast_interval = "60s", timeout = "5s", fall = 4"#,
        ),
        (
            "delay_loop 10\nMISC_CHECK { misc_path /bin/true }",
            r#"interval = "10s", timeout = "10s", fall = 1"#,
        ),
        ("HTTP_GET { url { path / }\nnb_get_retry 9 }", "fall = 10"),
    ];
    for (lines, keys) in table {
        realserver(lines).has(&[keys]).notes(&[]);
    }
}

#[test]
fn checks_go_to_the_port_of_the_realserver() {
    service("lb_kind DR\nreal_server 10.0.0.1 8080 { TCP_CHECK { } }")
        .has(&[r#""tcp", port = 8080"#, r#"["10.0.0.1"]"#])
        .notes(&[]);
    let marked = |port| {
        import(
            "keepalived",
            format!(
                "virtual_server fwmark 1 {{\nlb_kind DR\nreal_server 10.0.0.1 {port} {{ TCP_CHECK {{ }} }}\n}}"
            ),
        )
    };
    marked("443").has(&[r#""tcp", port = 443"#]).notes(&[]);
    marked("").has(&["\"ping\""]).notes(&["f:3: TCP_CHECK: there is no port"]);
}

#[test]
fn expressions_keep_their_meaning() {
    let url = |lines| {
        realserver(&format!(
            "SSL_GET {{\nenable_sni\nvirtualhost www.example.com\nurl {{\n{lines}\npath /\n}}\n}}"
        ))
    };
    url("regex \"Server: up\"").has(&["contains"]).notes(&["f:7: ...lvsd searches only the body"]);
    url("regex \"ok$\"\nregex_options caseless")
        .has(&[r"matches = '(?i)ok\n?$'", r#"sni = "www.example.com""#])
        .notes(&[]);
    url(r#"regex "Pr\352t \xc3\xa9""#).has(&[r"matches = '(?-u)Pr\xEAt \xC3\xA9'"]).notes(&[]);
    url("regex \"up(?!.*down)\"").lacks("down").notes(&["f:7: ...look-around...any text passes"]);
    url("regex up\ndigest d41d8cd98f00b204e9800998ecf8427e")
        .has(&["contains = \"up\"", "digest = "])
        .notes(&[]);
}

#[test]
fn arguments_of_programs_keep_their_quotes() {
    realserver("MISC_CHECK { misc_path \"/bin/true -m 'a #b'\" }")
        .has(&[r#"["/bin/true", "-m", "a #b"]"#])
        .notes(&[]);
}

#[test]
fn commands_that_need_more_than_a_program_are_noted() {
    realserver("MISC_CHECK { misc_path \"/bin/echo a | grep a\" }")
        .has(&[r#"["/bin/sh", "-c", "/bin/echo a | grep a"]"#])
        .notes(&["a shell runs this"]);
    realserver("MISC_CHECK { misc_path \"/bin/sh /missing\" }")
        .has(&["\"tcp\""])
        .notes(&["there is no script \"/missing\""]);
}

#[test]
fn a_url_can_have_a_host_and_several_lines_with_statuses() {
    realserver("HTTP_GET { url {\npath http://a.example/x\nstatus_code 200\nstatus_code 302\n} }")
        .has(&[r#"path = "/x", host = "a.example", status = [200, 302]"#])
        .notes(&[]);
}

#[test]
fn a_missing_program_of_a_udp_service_becomes_a_ping() {
    let text = "virtual_server 192.0.2.1 514 {\nprotocol UDP\nreal_server 10.0.0.1 514 { MISC_CHECK { misc_path /missing } }\n}";
    import("keepalived", text)
        .has(&["type = \"ping\""])
        .notes(&["f:3: ...until you write...append_host = false"]);
}

#[test]
fn what_is_not_read_is_noted() {
    let table = [
        ("lb_algoo wrr", "f:2: lb_algoo wrr: left out: it is unknown; did you mean `lb_algo`?"),
        (
            "lb_algo roundrobin",
            "f:2: lb_algo roundrobin: left out: keepalived ignored it too, since it knows only rr, ",
        ),
        ("lb_algo wlc fast", "f:2: lb_algo wlc fast: \"fast\" is left out"),
        ("lb_algo rr\nlb_algo wlc", "f:2: lb_algo rr: left out: line 3 replaces it"),
        ("connect_port 81", "f:2: connect_port 81: left out: it has no effect at this place"),
        ("real_server 10.0.0.020 80 { }", "f:2: ...\"10.0.0.020\" is not an address"),
        ("quorum_up \"ip addr add 192.0.2.1/32 dev lo\"", "f:2: ...write a [[vip]], with `routed = true`"),
        ("auth_pass hidden", "f:2: auth_pass: left out"),
    ];
    for (lines, note) in table {
        service(&format!("{lines}\nreal_server 10.0.0.1 80 {{ }}"))
            .has(&["scheduler = \"wlc\"", r#"["10.0.0.1"]"#])
            .notes(&[note]);
    }
    realserver("TCP_CHECK { connect_timeout 90 }")
        .has(&["timeout = \"60s\""])
        .notes(&["f:3: connect_timeout 90: the monitor has \"60s\""]);
}

#[test]
fn an_address_can_have_a_prefix_length() {
    import("keepalived", "virtual_server 192.0.2.1/24 80 { real_server 10.0.0.1 80 { } }")
        .has(&["\"192.0.2.1\""])
        .notes(&[]);
}

#[test]
fn without_a_result_the_reasons_are_printed() {
    import("keepalived", "virtual_server group web {\nalpha\nreal_server 10.0.0.1 80 { }\n}").fails(&[
        "f:1: ...there is no such virtual_server_group",
        "neither a service",
        "help: the lines above",
    ]);
}

#[test]
fn the_ports_of_a_group_become_a_list() {
    let group = |global: &str, lines: &str| {
        let group = "virtual_server_group web {\n192.0.2.1 80\n192.0.2.1 443\n}";
        let realserver = "real_server 10.0.0.1 80 { TCP_CHECK { } }";
        import(
            "keepalived",
            format!(
                "{global}\n{group}\nvirtual_server group web {{\nprotocol TCP\n{lines}\n{realserver}\n}}"
            ),
        )
    };
    let (list, persistent) = ("port = [80, 443]", "lb_kind DR\npersistence_timeout 50");
    group("", "lb_kind DR").has(&[list, "port = 80 }", "name = \"web\""]).lacks("pool").notes(&[]);
    group("global_defs { nftables_ipvs }", persistent)
        .has(&[list])
        .notes(&["f:1: nftables_ipvs: ...its own marks"]);
    // A list would join the persistence of the ports, and cannot translate them.
    for lines in [persistent, "lb_kind NAT"] {
        group("", lines).has(&["port = 80\n", "port = 443\n", "pool = \"web\""]).notes(&[]);
    }
}

#[test]
fn a_tcp_check_of_a_udp_service_names_its_port() {
    import(
        "keepalived",
        "virtual_server 192.0.2.1 53 {\nprotocol UDP\nreal_server 10.0.0.1 53 { TCP_CHECK { } }\n}",
    )
    .has(&[r#""tcp", port = 53"#])
    .notes(&[]);
}

#[test]
fn signs_within_an_argument_are_no_shell_syntax() {
    let check =
        |arguments: &str| realserver(&format!("MISC_CHECK {{ misc_path \"/bin/false {arguments}\" }}"));
    for argument in ["http://a/?b=1&c=2", "/?b&c", "http://a/stats;csv", "http://a/?b&"] {
        check(argument).has(&[&format!(r#"["/bin/false", "{argument}"]"#)]).notes(&[]);
    }
    check("http://a/?b&c 2>&1&&true").has(&[r"'/bin/false http://a/?b\&c 2>&1&&true'"]).notes(&["a shell"]);
    // dash would run the program in the background.
    check("&>/dev/null").has(&["/bin/bash"]).notes(&["a shell"]);
}

#[test]
fn a_check_keeps_its_user() {
    realserver("MISC_CHECK { misc_path /bin/true }").has(&[r#"["/bin/true"], user = "#]).notes(&[]);
}

#[test]
fn settings_that_nothing_used_are_no_notes() {
    service("delay_loop 6\nops\nreal_server 10.0.0.1 80 { }")
        .has(&["Not needed: delay_loop, ops"])
        .notes(&[]);
    realserver("virtualhost a.example\nTCP_CHECK { nb_get_retry 3 }").notes(&[]);
}

#[test]
fn a_warning_is_a_note_unless_the_check_is_as_intended() {
    realserver("SSL_GET {\nvirtualhost a.example\nurl { path / }\n}").lacks("sni = \"a").notes(&[]);
    import("keepalived", "virtual_server 192.0.2.1 80 { real_server 10.0.0.1 80 { TCP_CHECK { } } }")
        .notes(&["f:1: [[service]]: ...UDP"]);
}
