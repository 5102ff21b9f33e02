//! Short inputs that describe very much. lvsd has a gigabyte of address space for each.

use std::fs;
use std::process::Command;

use nix::sys::stat::Mode;

const CHECK: &str = "check";
const KEEPALIVED: &str = "import keepalived";
const TABLE: &str = "the limit is 1000000\n";

/// Runs a command with a file, which can name the files `list` and `pipe`. Returns the exit status and the output.
fn run(command: &str, file: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("f"), file).unwrap();
    fs::write(directory.path().join("list"), lines(5000, address)).unwrap();
    nix::unistd::mkfifo(&directory.path().join("pipe"), Mode::S_IRWXU).unwrap();
    let script = format!("ulimit -v 1000000 && exec timeout 120 \"$0\" {command} f 2>&1");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, env!("CARGO_BIN_EXE_lvsd")]).env("STATE_DIRECTORY", directory.path());
    let output = shell.current_dir(&directory).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[track_caller]
fn assert_refused(command: &str, file: &str, reason: &str) {
    let (status, output) = run(command, file);
    assert!(status == Some(1) && output.contains(reason), "{command}: {status:?} {output:.500}");
}

fn lines(count: u32, line: impl Fn(u32) -> String) -> String {
    (0..count).map(|number| line(number) + "\n").collect()
}

fn address(number: u32) -> String {
    format!("10.{}.{}.{}", number / 62_500, number / 250 % 250, number % 250 + 1)
}

fn realservers(count: u32) -> String {
    format!("realservers = [{}]\n", lines(count, |it| format!("'{}',", address(it))))
}

/// Services of one VIP. `NUMBER` in `keys` is that of each service.
fn services(count: u32, addresses: u32, keys: &str) -> String {
    let addresses = lines(addresses, |it| format!("'{}/16',", address(it + 1_000_000)));
    let service = |it| {
        let keys = keys.replace("NUMBER", &format!("{it}"));
        format!("[[service]]\nname = 's{it}'\nvip = 'web'\nport = {}\nforward = 'dr'\n{keys}", it + 1)
    };
    format!("[[vip]]\nname = 'web'\ninterface = 'eth0'\naddresses = [{addresses}]\n{}", lines(count, service))
}

fn with_pool(count: u32, addresses: u32, realservers: &str) -> String {
    services(count, addresses, "monitor = 'none'\npool = 'p'") + "[[pool]]\nname = 'p'\n" + realservers
}

#[test]
fn pools_addresses_and_lists_count_towards_the_limit_of_the_table() {
    let list = "realservers = [{ file = 'list' }]\n";
    assert_refused(CHECK, &with_pool(5000, 1, &realservers(5000)), TABLE);
    assert_refused(CHECK, &with_pool(1, 101, &realservers(9901)), "have 1000001 entries");
    assert_refused(CHECK, &with_pool(5000, 1, list), TABLE);
    let unused = lines(5000, |it| format!("[[pool]]\nname = 'p{it}'\n{list}"));
    assert_refused(CHECK, &(with_pool(1, 1, list) + &unused), TABLE);
}

#[test]
fn a_hundred_thousand_realservers_at_ten_addresses_are_accepted() {
    let (status, output) = run(CHECK, &with_pool(1, 10, &realservers(100_000)));
    assert!(status == Some(0) && output.contains("100000 realservers"), "{output:.500}");
}

#[test]
fn values_expressions_and_pipes_exhaust_nothing() {
    assert_refused(CHECK, &format!("a = [{}]", "1,".repeat(8_000_000)), "limit of 4000000");
    assert_refused(CHECK, &with_pool(1, 1, "realservers = [{ file = 'pipe' }]"), "the file is a pipe");
    let matching = |it| {
        services(1000, 1, &format!("monitor = {{ type = 'http', matches = '{it}' }}\n{}", realservers(1)))
    };
    assert_refused(CHECK, &matching(r"\w{1,32} NUMBER"), "limit of 512 MiB");
    let vips = lines(1000, |number| {
        format!("[[vip]]\nmonitor = {{ type = 'http', matches = '\\w{{1,32}} {number}' }}")
    });
    assert_refused(CHECK, &vips, "limit of 512 MiB");
    for affordable in [r"\w{1,32}", r"(?-u)\w{1,32} NUMBER"] {
        assert_eq!(run(CHECK, &matching(affordable)).0, Some(0), "{affordable}");
    }
}

#[test]
fn tables_are_counted_before_they_are_built() {
    let inline = format!("a = [{}]", "{a=1},".repeat(1_300_000));
    let dotted = lines(30_000, |number| format!("k{number}{} = 1", ".a".repeat(50)));
    for file in [inline, dotted] {
        assert_refused(CHECK, &file, "the limit for its size");
    }
    assert_refused(CHECK, &format!("a = [{}]", "{abcd=1},".repeat(1_000_000)), "which lvsd cannot get");
    let valid = with_pool(1, 1, &realservers(1)) + "# " + &"{.".repeat(100_000);
    assert_eq!(run(CHECK, &valid).0, Some(0));
}

#[test]
fn fifty_thousand_routes_are_imported() {
    let routes = lines(50_000, |it| format!("{} via 192.0.2.254", address(it)));
    let file = format!(
        "vrrp_instance web {{\ninterface eth0\nvirtual_ipaddress {{ 192.0.2.1/24 }}\nvirtual_routes {{\n{routes}}}\n}}"
    );
    let (status, output) = run(&format!("{KEEPALIVED} --node lb1=192.0.2.21"), &file);
    assert!(status == Some(0) && output.matches("via =").count() == 50_000, "{status:?} {output:.500}");
}

#[test]
fn importers_count_ranges_and_groups_before_they_expand_them() {
    let group = lines(200, |it| format!("172.16.{it}.1-250 80"));
    let servers = lines(100, |it| format!("real_server {} 80 {{\n}}", address(it)));
    let keepalived =
        format!("virtual_server_group g {{\n{group}}}\nvirtual_server group g {{\n{servers}}}\n");
    assert_refused(KEEPALIVED, &keepalived, TABLE);

    let ranges =
        lines(8000, |it| format!("\treal={}->{}:80 gate", address(it * 500), address(it * 500 + 499)));
    for command in ["import ldirectord", "import heartbeat", "import cib"] {
        assert_refused(command, &format!("virtual=192.0.2.1:80\n{ranges}"), TABLE);
    }

    let watched = lines(5000, |it| format!("service s{it}\nmonitor ping.monitor"));
    assert_refused("import mon", &format!("hostgroup g {}\nwatch g\n{watched}", lines(5000, address)), TABLE);
}

#[test]
fn the_text_of_keepalived_has_limits() {
    assert_refused(KEEPALIVED, &format!("~SEQ(i, 1, 900000) {}", "x".repeat(4000)), "limit of 64 MiB");
    assert_refused(KEEPALIVED, &("~SEQ(i, 1, 999999) ".repeat(100) + "a"), "a million lines");
    assert_refused(KEEPALIVED, &format!("a {}", "${".repeat(1_000_000)), "neither a service nor an address");
    assert_refused(KEEPALIVED, &lines(100_001, |it| format!("word{it} 1")), "limit of 100000\n");
}

#[test]
fn checks_through_the_vip_beyond_their_limit_are_a_warning() {
    for (monitor, limit) in [("'tcp'", 567), ("{ type = 'tcp', via = 'vip' }", 8064)] {
        let check =
            |count| run(CHECK, &services(1, 1, &format!("monitor = {monitor}\n{}", realservers(count))));
        assert!(!check(limit).1.contains("limit"));
        let (status, output) = check(limit + 2);
        let parts = [
            format!("limit of {limit} firewall marks"),
            format!("2 of them, beginning with s0/{};", address(limit)),
        ];
        assert!(status == Some(0) && parts.iter().all(|part| output.contains(part)), "{output}");
    }
}

#[test]
fn monitors_and_calls_of_functions_cannot_multiply() {
    let monitors = format!("monitor = [{}]\n", "'tcp',".repeat(1002));
    assert_refused(
        CHECK,
        &services(1, 1, &(monitors + &realservers(1000))),
        "have 1001000 additional monitors",
    );
    let functions = lines(30, |it| format!("f{}() {{ f{it}; f{it}; }}", it + 1));
    let script = format!(
        "ipvsadm -A -t 192.0.2.1:80\nipvsadm -a -t 192.0.2.1:80 -r 192.0.2.2\nf0() {{ :; }}\n{functions}f30"
    );
    let (_, output) = run("import ipvsadm", &script);
    assert!(output.contains("the script is too long: the limit is 109"), "{output:.2000}");
}
