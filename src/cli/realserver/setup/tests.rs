use std::path::Path;

use clap::Parser;

use super::machine::Address;
use super::*;

const FILE: &str = r#"
vip = [
  { name = "web", addresses = ["192.0.2.10/24", "2001:db8::10/64"], interface = "eth0" },
  { name = "inside", addresses = ["10.0.0.1/24"], interface = "eth1" },
]

[[service]]
name = "dr"
vip = "web"
port = 80
scheduler = "rr"
monitor = "none"
forward = "dr"
realservers = ["192.0.2.21", "192.0.2.22", "2001:db8::21"]

[[service]]
name = "mixed"
address = "192.0.2.10"
port = 81
scheduler = "rr"
monitor = "none"
forward = "nat"
realservers = [
  { name = "near", address = "192.0.2.21" },
  { name = "behind", address = "10.0.0.21" },
  { name = "far", address = "10.9.0.21" },
  { name = "gue", address = "198.51.100.1", forward = "tun", tunnel = { type = "gue", port = 6080 } },
  { name = "gre", address = "198.51.100.2", forward = "tun", tunnel = { type = "gre" } },
  { name = "sums", address = "198.51.100.3", forward = "tun", tunnel = { type = "gre", checksum = "full" } },
]
fallback = "10.0.0.99"

[[service]]
name = "mark"
fwmark = 1
scheduler = "rr"
monitor = "none"
forward = "dr"
realservers = ["192.0.2.21"]

[[service]]
name = "snat"
address = "192.0.2.10"
port = 82
scheduler = "rr"
monitor = "none"
forward = "nat"
source_nat = true
realservers = ["10.9.0.21"]
"#;

const CLUSTER: &str = r#"
[cluster]
name = "web"
nodes = [
  { name = "a", links = ["192.0.2.1"] },
  { name = "b", links = ["192.0.2.2"] },
  { name = "w", links = ["192.0.2.3"], role = "witness" },
]
"#;

fn options(arguments: &str) -> Options {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }
    Line::parse_from(["setup"].into_iter().chain(arguments.split(' '))).options
}

fn config(text: &str) -> Config {
    Config::parse(Path::new("lvsd.toml"), text.as_bytes())
        .unwrap_or_else(|it| panic!("{}", it.with_excerpts(false)))
}

/// Returns the script or the error.
fn printed(file: &str, arguments: &str) -> String {
    script(&config(file), &options(arguments)).unwrap_or_else(|error| format!("error: {error:#}"))
}

#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        rest =
            rest.split_once(part).unwrap_or_else(|| panic!("{part:?} is missing or too early in:\n{text}")).1;
    }
}

#[test]
fn the_script_has_the_steps_in_a_safe_order() {
    let cases: [(&str, &[&str]); 8] = [
        (
            "dr",
            &[
                "1 >/proc/sys/net/ipv4/conf/all/arp_ignore",
                "2 >/proc/sys/net/ipv4/conf/all/arp_announce",
                "add 192.0.2.10/32 dev lo",
                "add 2001:db8::10/128 dev lo",
            ],
        ),
        (
            "mark --vip 192.0.2.7 --vip 192.0.2.8",
            &["1 >/proc/sys/net/ipv4/conf/all/arp_ignore", "add 192.0.2.7/32", "add 192.0.2.8/32"],
        ),
        (
            "mixed gue",
            &[
                "modprobe ipip",
                "2 >/proc/sys/net/ipv4/conf/tunl0/rp_filter",
                "fou add port 6080 gue",
                "/32 dev tunl0",
            ],
        ),
        ("mixed near", &["replace default via 192.0.2.10 "]),
        ("mixed 10.0.0.21", &["replace default via 10.0.0.1 "]),
        ("mixed fallback", &["replace default via 10.0.0.1 "]),
        ("mixed far --gateway 10.9.0.1", &["replace default via 10.9.0.1 "]),
        ("snat", &["need nothing"]),
    ];
    for (arguments, parts) in cases {
        assert_in_order(&printed(FILE, arguments), parts);
    }
    assert!(!printed(FILE, "dr 2001:db8::21").contains("arp_"));
}

#[test]
fn errors_have_place_cause_and_remedy() {
    let cases = [
        ("www", ["no service \"www\"", "dr, mixed, mark, snat"]),
        ("dr web9", ["no realserver \"web9\"", "192.0.2.21, 192.0.2.22"]),
        ("dr --vip 192.0.2.7", ["addresses in the file", "remove --vip"]),
        ("mark", ["firewall mark", "add --vip"]),
        ("mark --vip 2001:db8::7", ["other address family", "remove this --vip"]),
        ("mixed", ["near and behind need different", "lvsd realserver setup mixed behind"]),
        ("mixed far", ["no VIP is in the network of 10.9.0.21", "add --gateway"]),
        ("mixed near behind", ["one default route", "--gateway"]),
        ("mixed near gre", ["both the gateway of a machine and its VIP", "one forwarding method"]),
        ("mixed gre sums", ["with or without checksums", "the same `checksum`"]),
    ];
    for (arguments, [cause, remedy]) in cases {
        assert_in_order(&printed(FILE, arguments), &["error: ", "lvsd.toml", cause, remedy]);
    }
}

#[test]
fn in_a_cluster_the_gateway_moves_with_the_service() {
    let other =
        r#"vip = [{ name = "other", addresses = ["192.0.2.9/24", "10.0.0.9/24"], interface = "eth0" },"#;
    let file = FILE.replace("vip = [", other);
    assert_in_order(&printed(&file, "mixed near"), &["via 192.0.2.9 "]);
    let file = file + CLUSTER;
    assert_in_order(&printed(&file, "mixed near"), &["via 192.0.2.10 "]);
    assert_in_order(&printed(&file, "mixed behind"), &["several VIPs", "--gateway"]);
}

#[test]
fn apply_is_only_for_realservers_that_are_no_directors() {
    let config = config(&format!("{FILE}{CLUSTER}"));
    let cases = [
        ("dr", "192.0.2.21 192.0.2.3", "accepted"),
        ("dr", "192.0.2.99", "no realserver has an address of this machine"),
        ("dr 192.0.2.22", "192.0.2.21", "this machine lacks 192.0.2.22"),
        ("dr", "192.0.2.21 192.0.2.2", "is the director b"),
        ("dr", "192.0.2.21 192.0.2.10", "answers for the VIP 192.0.2.10 on eth0"),
        ("mixed", "10.0.0.21 10.0.0.1", "has the gateway 10.0.0.1"),
    ];
    for (arguments, addresses, expected) in cases {
        let address =
            |ip: &str| Address { ip: ip.parse().unwrap(), interface: "eth0".into(), is_announced: true };
        let machine =
            Machine { addresses: addresses.split(' ').map(address).collect(), has_director_state: false };
        let options = options(arguments);
        let servers = Servers::new(&config, &options).unwrap();
        let needs = servers.on_machine(&machine).and_then(|local| servers.needs(&local));
        let result = needs.and_then(|needs| machine.check_is_no_director(&config, &needs));
        assert_in_order(&result.map_or_else(|error| error.to_string(), |()| "accepted".into()), &[expected]);
    }
}

#[test]
fn each_manager_gets_its_files() {
    let cases: [(&str, &[&str]); 9] = [
        (
            "dr --permanent networkd",
            &[
                "cat >/etc/sysctl.d/90-lvsd-dr.conf <<'END'\nnet.ipv4.conf.all.arp_ignore = 1\n",
                "[Match]\nName=lo\n",
                "\"$network\".d/lvsd-dr.conf <<'END'\n[Address]\nAddress=192.0.2.10/32\n[Address]\nAddress=2001:db8::10/128\n",
            ],
        ),
        (
            "dr --permanent ifupdown",
            &["interfaces.d/lvsd-dr", "iface lo", "up [ ", "echo 1 >/proc/sys/", "add 192.0.2.10/32 dev lo"],
        ),
        (
            "dr --permanent networkmanager",
            &["type=dummy", "[ipv4]\nmethod=manual\naddress1=192.0.2.10/32", "chmod 600"],
        ),
        (
            "mixed gue --permanent networkd",
            &[
                "lvsd-mixed.conf <<'END'\nfou\nipip\n",
                "tunl0.rp_filter = 2",
                "fou add",
                "Name=tunl0",
                "systemctl enable",
            ],
        ),
        (
            "mixed gue --permanent ifupdown",
            &["modules-load.d", "iface lo", "set tunl0 up", "fou add", "/32 dev tunl0"],
        ),
        (
            "mixed gue --permanent networkmanager",
            &[
                "interface-name:tunl0\nmanaged=0",
                "[Service]",
                "set tunl0 up",
                "fou add",
                "/32 dev tunl0",
                "systemctl enable",
            ],
        ),
        ("mixed behind --permanent networkd", &["Gateway=10.0.0.1\n", "exit 1"]),
        ("mixed behind --permanent ifupdown", &["up ip -4 route ", "replace default via 10.0.0.1", "exit 1"]),
        ("mixed behind --permanent networkmanager", &["ipv4.gateway 10.0.0.1\n", "exit 1"]),
    ];
    for (arguments, parts) in cases {
        assert_in_order(&printed(FILE, arguments), parts);
    }
}

#[test]
fn no_service_overwrites_the_files_of_another_or_of_the_package() {
    let paths = |name: &str, manager: &str| {
        let file = FILE.replace("\"mixed\"", &format!("{name:?}"));
        let script = printed(&file, &format!("{name} gue --permanent {manager}"));
        script.lines().filter(|line| line.starts_with("cat >")).map(str::to_owned).collect::<Vec<_>>()
    };
    let dot = paths("a.b", "ifupdown");
    let underscore = paths("a_b", "ifupdown");
    assert!(!dot.is_empty() && dot.iter().all(|path| !underscore.contains(path)), "{dot:?}");
    assert!(!paths("witness", "networkd").concat().contains("/lvsd-witness.service"));
}

#[test]
fn the_permanent_script_warns_of_a_disabled_manager() {
    for manager in ["networkd", "ifupdown", "networkmanager"] {
        let script = printed(FILE, &format!("dr --permanent {manager}"));
        // The earlier lines would write to /etc.
        let check = script.rsplit("\n\n").next().filter(|it| it.starts_with("if command")).unwrap();
        for is_enabled in [true, false] {
            let check = format!("set -e; systemctl() {{ {is_enabled}; }}\n{check}");
            let output = std::process::Command::new("sh").args(["-c", &check]).output().unwrap();
            assert!(output.status.success());
            assert_eq!(output.stderr.starts_with(b"warning: "), !is_enabled, "{check}");
        }
    }
}
