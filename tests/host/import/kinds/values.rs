//! Values that keepalived ignores, or reads otherwise than they look.

use super::cluster::{self, instance};
use super::import;
use super::keepalived::{realserver, service};
use super::vrrp::pair;

const REALSERVER: &str = "real_server 10.0.0.1 8080 { }";
const IGNORED: &str = "left out: keepalived ignored it too";

#[test]
fn a_method_is_known_only_in_capitals() {
    let method = |lines: &str| service(&format!("{lines}\n{REALSERVER}"));
    method("lb_kind dr")
        .has(&["\"nat\"", "10.0.0.1:8080"])
        .notes(&["f:2: lb_kind dr: left out: ...uses NAT"]);
    method("lb_kind FNAT").has(&["\"nat\""]).notes(&["source_nat = true"]);
    method("lb_kind DR\nlb_kind nat").has(&["\"dr\""]).notes(&["f:3: lb_kind nat: left out"]);
    service("lb_kind DR\nreal_server 10.0.0.1 80 { lvs_method tun }").lacks("\"tun\"").notes(&[IGNORED]);
    for options in ["gue port 6080", "type gue", "type gre remcsum", "csum", "type gre port 1"] {
        method(&format!("lb_kind TUN {options}"))
            .has(&["\"tun\""])
            .lacks("tunnel")
            .notes(&["as `lb_kind TUN`"]);
    }
}

#[test]
fn a_number_ends_at_its_last_digit_unless_keepalived_is_strict() {
    realserver("weight 5;").has(&["weight = 5"]).notes(&["info: f:3: weight 5;: ...as `weight 5`"]);
    realserver("weight 2.5").has(&["weight = 2"]).notes(&["as `weight 2`"]);
    realserver("weight high").has(&["weight = 0"]).notes(&["as `weight 0`"]);
    realserver("MISC_CHECK {\nmisc_path /bin/true\nmisc_timeout 2.5\n}")
        .has(&["timeout = \"2s\""])
        .notes(&["f:5: "]);
    realserver("TCP_CHECK { connect_port 81, }").has(&["port = 81"]).notes(&["info: "]);
    realserver("retry 5;\nTCP_CHECK { }").has(&["fall = 2"]).notes(&[IGNORED]);
}

#[test]
fn a_number_beyond_its_range_is_ignored() {
    for line in ["weight 0", "retry 0", "delay_loop 0", "persistence_timeout 2678401"] {
        service(&format!("{line}\nreal_server 10.0.0.1 80 {{ TCP_CHECK {{ }} }}"))
            .has(&["interval = \"60s\"", "fall = 2"])
            .lacks("weight")
            .lacks("persistent")
            .notes(&[IGNORED]);
    }
    realserver("weight 3\nweight -1").has(&["weight = 3"]).notes(&["f:4: weight -1: left out"]);
    realserver("TCP_CHECK { retry 0 }").has(&["fall = 1"]).notes(&[]);
    service(&format!("persistence_timeout 0\n{REALSERVER}")).lacks("persistent").notes(&[]);
    pair("preempt_delay 1001", "").lacks("preempt_delay").notes(&[IGNORED]);
}

#[test]
fn a_time_has_no_unit() {
    realserver("TCP_CHECK { connect_timeout 3s }").has(&["timeout = \"5s\""]).notes(&["as 3 microseconds"]);
    realserver("TCP_CHECK { delay_before_retry 0 }").has(&["fast_interval = \"10ms\""]).notes(&[]);
}

#[test]
fn addresses_and_ports_have_no_names() {
    for line in
        ["real_server localhost 80 { }", "real_server 10.0.0.2 http { }", "sorry_server 10.0.0.2 65536"]
    {
        service(&format!("{line}\n{REALSERVER}"))
            .has(&[r#"["10.0.0.1:8080"]"#])
            .lacks("fallback")
            .notes(&[IGNORED]);
    }
    service("real_server 10.0.0.1 81,82 { }").has(&["10.0.0.1:81"]).notes(&["as `real_server 10.0.0.1 81`"]);
}

#[test]
fn a_switch_has_no_value_and_a_boolean_only_three_pairs() {
    service(&format!("inhibit_on_failure off\n{REALSERVER}"))
        .has(&["quiesce"])
        .notes(&["as `inhibit_on_failure`"]);
    realserver("MISC_CHECK {\nmisc_path /bin/true\nmisc_dynamic no\n}")
        .has(&["exit_status"])
        .notes(&["f:5: "]);
    pair("nopreempt yes", "").has(&["stickiness"]).notes(&["info: "]);
    realserver("inhibit_on_failure off").lacks("quiesce").notes(&[]);
    for value in ["1", "Yes"] {
        realserver(&format!("inhibit_on_failure {value}")).lacks("quiesce").notes(&[IGNORED]);
    }
}

#[test]
fn a_flag_counts_only_below_its_scheduler() {
    let flags = |lines: &str| service(&format!("{lines}\n{REALSERVER}"));
    flags("lb_algo sh\nsh-port").has(&["sh-port"]).notes(&[]);
    for lines in ["sh-port\nlb_algo sh", "lb_algo mh\nsh-port"] {
        flags(lines).has(&["flags = []"]).notes(&[IGNORED]);
    }
}

#[test]
fn persistence_is_as_in_the_table_of_keepalived() {
    let persistence = |lines: &str| service(&format!("{lines}\n{REALSERVER}"));
    persistence("persistence_engine sip").lacks("persistent").notes(&["`persistence_timeout`"]);
    persistence("persistence_granularity 24").has(&["persistent"]).lacks("netmask").notes(&["0.0.0.24"]);
    let group = "virtual_server_group g {\n192.0.2.1 80\n192.0.2.2\n}\nvirtual_server group g {\nprotocol TCP\nreal_server 10.0.0.1 { }\n}";
    assert_eq!(import("keepalived", group).file.matches("persistent =").count(), 2);
}

#[test]
fn a_realserver_that_the_kernel_refused_is_left_out() {
    service(&format!("real_server 10.0.0.2 80 {{ lthreshold 5 }}\n{REALSERVER}"))
        .lacks("10.0.0.2")
        .notes(&["f:2: real_server 10.0.0.2 80: left out"]);
}

#[test]
fn of_some_repeated_keywords_the_first_counts() {
    realserver("DNS_CHECK {\nname a.example\nname b.example\n}")
        .has(&["a.example"])
        .notes(&["f:5: ...line 4"]);
    let groups = "virtual_server_group g { 192.0.2.1 80 }\nvirtual_server_group g { 192.0.2.2 80 }\n\
                  virtual_server group g { real_server 10.0.0.1 80 { } }";
    import("keepalived", groups).has(&["192.0.2.1"]).lacks("192.0.2.2").notes(&["f:2: ...line 1"]);
    realserver("HTTP_GET {\nurl { path / }\nretry 2\nnb_get_retry 5\n}").has(&["fall = 6"]);
}

#[test]
fn a_group_has_only_whole_networks_and_real_ranges() {
    for entry in ["192.0.2.9/29", "192.0.2.9-9"] {
        let text = format!(
            "virtual_server_group g {{\n{entry} 80\n192.0.2.1 80\n}}\nvirtual_server group g {{ real_server 10.0.0.1 80 {{ }} }}"
        );
        import("keepalived", text).lacks("192.0.2.9").notes(&[IGNORED]);
    }
}

#[test]
fn checkers_lose_what_keepalived_did_not_understand() {
    let url = |lines: &str| realserver(&format!("HTTP_GET {{\nurl {{\n{lines}\n}}\n}}"));
    url("status_code 200")
        .has(&["monitor = \"none\""])
        .notes(&["f:3: HTTP_GET: left out", "f:4: url: ...no `path`"]);
    url("path /\nstatus_code 200, 302").has(&["status = 302"]).notes(&["\"200,\" is left out"]);
    url("path /\nregex all good").lacks("contains").notes(&[IGNORED]);
    realserver("HTTP_GET {\nhttp_protocol 1.0c\nurl { path / }\n}").has(&["version = \"1.0\""]).notes(&[]);
    realserver("DNS_CHECK { type PTR }").has(&["\"SOA\""]).notes(&[IGNORED]);
    realserver("SMTP_CHECK {\nconnect_port 26\nhost { connect_ip 10.0.0.9 }\n}")
        .has(&[r#""smtp", port = 26, interval"#, r#""smtp", address = "10.0.0.9""#])
        .notes(&[]);
}

#[test]
fn a_backslash_in_a_command_depends_on_the_version() {
    realserver(r#"MISC_CHECK { misc_path "/bin/true \"a b\"" }"#)
        .has(&[r#"["/bin/true", "a b"]"#])
        .notes(&["f:3: misc_path ...2.3.2"]);
}

#[test]
fn a_brace_needs_no_blanks() {
    realserver("HTTP_GET{url{path /x}}").has(&["\"/x\""]).notes(&[]);
    pair("virtual_ipaddress {192.0.2.2/24}", "").has(&["192.0.2.2/24"]).notes(&[]);
    pair("authentication {\nauth_pass a{b\n}", "").notes(&[]);
}

#[test]
fn global_settings_count_only_in_their_block() {
    pair("", "lvs_timeouts tcp 9").lacks("tcp_timeout").notes(&["no effect at this place"]);
    pair("", "global_defs {\nlvs_timeouts tcp 9\nlvs_timeouts udp 8\n}")
        .has(&["tcp_timeout", "udp_timeout"])
        .notes(&[]);
}

#[test]
fn priorities_are_those_of_keepalived() {
    let with_backup = |lines| {
        let [a, b] = [lines, "priority 90"].map(|lines| instance("web", "eth0", "192.0.2.1", lines));
        cluster::import("keepalived", &[("a", &a), ("b", &b)])
    };
    for lines in ["priority 0", "priority 300", "state MASTER\npriority 150;"] {
        with_backup(lines).has(&["lb1 = 100"]).notes(&["as `priority 100`"]);
    }
    with_backup("state MASTER").has(&["lb1 = 255"]).notes(&["info: a:4: state MASTER: ...255"]);
    with_backup("state master").has(&["lb1 = 100"]).notes(&["info: a:4: state master: ...as `state BACKUP`"]);
}

#[test]
fn preemption_depends_on_other_settings() {
    const STRICT: &str = "global_defs { vrrp_strict }";
    const AH: &str = "authentication {\nauth_type AH\nauth_pass hidden\n}";
    for (lines, rest) in [("state MASTER", STRICT), (&format!("state MASTER\n{AH}"), "")] {
        pair(&format!("nopreempt\n{lines}"), rest).has(&["stickiness ="]);
    }
    for lines in ["nopreempt\npreempt", "nopreempt\npriority 255", "nopreempt\nstate MASTER\nstate BACKUP"] {
        pair(lines, "").lacks("stickiness =");
    }
    for (lines, rest) in [("nopreempt", ""), ("", STRICT)] {
        pair(&format!("preempt_delay 5\n{lines}"), rest).lacks("preempt_delay =");
    }
    pair("preempt_delay 5\nstrict_mode off", STRICT)
        .has(&["preempt_delay ="])
        .notes(&["info: ...vrrp_strict"]);
}

#[test]
fn an_instance_has_only_the_addresses_that_keepalived_added() {
    let list = |name: &str, line: &str| pair(&format!("{name} {{ {line} }}"), "");
    let address = |line| list("virtual_ipaddress", line);
    address("2001:db8::1/64").lacks("2001").notes(&["...`virtual_ipaddress_excluded`"]);
    list("virtual_ipaddress_excluded", "2001:db8::1/64").has(&["2001:db8::1/64"]).notes(&[]);
    address("192.0.2.2/255.255.255.0").has(&["192.0.2.2/32"]).notes(&["as `192.0.2.2/32`"]);
    address("192.0.2.2/24;").has(&["192.0.2.2/24"]).notes(&["info: "]);
    address("192.0.2.2/24 label enp0s31f6:public").lacks("192.0.2.2").notes(&[IGNORED]);
}
