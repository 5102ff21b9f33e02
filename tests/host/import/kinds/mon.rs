//! `mon.cf`.

use super::{Import, import, import_files};

/// A service with these lines, from line 8 on.
fn service(lines: &str) -> Import {
    import(
        "mon",
        format!(
            "mondir = /bin\nalertdir = /bin\nhostgroup web 10.0.0.1\n\nwatch web\nservice s\ninterval 5M\n{lines}\n"
        ),
    )
}

#[test]
fn commands_keep_quotes_continued_lines_and_variables() {
    service("KEY=a b\nmonitor true -m \"a b\" \\\n    -t 5")
        .has(&[
            r#"["/bin/true", "-m", "a b", "-t", "5"]"#,
            r#"environment = { KEY = "a b" }"#,
            r#"interval = "300s", timeout = "60s", fall = 1"#,
        ])
        .notes(&[]);
    import(
        "mon",
        "hostgroup a 10.0.0.1 \\\n 10.0.0.2\n\nwatch a\nservice s\ninterval 1m\nmonitor ping.monitor\n",
    )
    .has(&["10.0.0.2"])
    .notes(&[]);
}

#[test]
fn built_in_monitors_accept_what_those_of_mon_accept() {
    service("monitor http.monitor")
        .has(&[r#"status = [200, "301-302", 401]"#, "timeout = \"30s\""])
        .notes(&[]);
    service("monitor http.monitor -m ^HTTP/1").has(&[r#""tcp", send = "GET / HTTP/1.0\r\n\r\n""#]).notes(&[]);
    service("monitor http.monitor -m up")
        .has(&["status = \"100-599\"", "contains = \"up\""])
        .notes(&["f:8: ...searches only the body"]);
    service("monitor fping.monitor -t 500").has(&["timeout = \"500ms\", fall = 4"]).notes(&[]);
}

#[test]
fn alerts_repeat_as_in_mon() {
    let alert =
        |lines| service(&format!("monitor true\nperiod DAY : wd {{Mon}}\nalert true -S \"a b\"\n{lines}"));
    alert("numalerts 10")
        .has(&[
            "every = \"300s\"",
            "limit = 10",
            "append_every = false",
            r#"["-S", "a b"]"#,
            "period = \"wd {Mon}\"",
        ])
        .notes(&[]);
    alert("alertevery 45M ignore_summary")
        .has(&["every = \"2700s\"", "compare = \"nothing\""])
        .notes(&["f:11: alertevery"]);
    alert("upalert missing")
        .notes(&["f:11: ...later, add an [[alert]] with { on = [\"up\"], run = \"/bin/missing\""]);
    alert("KEY=a").notes(&["f:11: KEY=a: the programs of alerts do not get this variable"]);
}

#[test]
fn dependencies_and_the_log_of_outages_are_kept() {
    service("monitor true\nservice t\ninterval 1m\nmonitor false\nalertdepend SELF:s\n\ndtlogging = true")
        .has(&["depends = [\"web-s\"]", "[downtime]"])
        .notes(&[]);
}

#[test]
fn a_group_can_have_other_words_than_hosts() {
    import(
        "mon",
        "hostgroup disks /var /home\n\nwatch disks\nservice free\ninterval 1m\nmonitor /bin/true -x\n",
    )
    .has(&[r#"["/bin/true", "-x", "/var", "/home"], append_host = false"#, "[\"127.0.0.1\"]"])
    .notes(&[]);
}

#[test]
fn a_monitor_for_no_port_of_the_rules_is_a_guess() {
    let file = "hostgroup web 10.0.0.1\n\nwatch web\nservice time\ninterval 1m\nmonitor /bin/true 5;;\n";
    let rules = "-A -t 192.0.2.1:80\n-a -t 192.0.2.1:80 -r 10.0.0.1:80\n";
    import_files("mon", &[("f", file.as_bytes()), ("rules", rules.as_bytes())], &[])
        .has(&[r#"["/bin/true", "5"], append_host = false"#])
        .notes(&["f:4: service web:time: no monitor is for the port of the service at rules:1"]);
}

#[test]
fn with_rules_all_monitors_stay() {
    let file = "hostgroup web 10.0.0.1 10.0.0.2\n\nwatch web\nservice www\ninterval 1m\nmonitor http.monitor\nperiod\nalert /bin/true\n\
                service mail\ninterval 1m\nmonitor smtp.monitor\n";
    let rules = "-A -t 192.0.2.1:80\n-a -t 192.0.2.1:80 -r 10.0.0.1:80\n-A -t 192.0.2.1:22\n-a -t 192.0.2.1:22 -r 10.0.0.1:22\n";
    import_files("mon", &[("f", file.as_bytes()), ("rules", rules.as_bytes())], &[])
        .has(&[
            "\"dr\"\nmonitor = { type = \"http\"",
            "name = \"web-www\"",
            "name = \"web-mail\"",
            r#"services = ["http", "web-www"]"#,
        ])
        .notes(&["rules:3: service ssh: mon does not watch"]);
}

#[test]
fn a_monitor_that_mon_never_ran_is_left_out() {
    service("monitor true\nservice t\nmonitor false").lacks("web-t").notes(&["f:9: ...mon never ran"]);
}

#[test]
fn a_program_that_needs_its_former_user_is_noted() {
    // A file in /tmp would get a note for its place.
    let private = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
    service(&format!("monitor true --login={}", private.path().display()))
        .notes(&["f:8: ...the former `user`"]);
}
