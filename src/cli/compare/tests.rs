use formats::ipvsadm::{Command, Numeric, restore};
use ipvs::{Op, apply};

use super::*;

const FILE: &str = r#"
[[service]]
name = "http"
address = "192.0.2.1"
port = 80
scheduler = "rr"
forward = "nat"
monitor = "tcp"
fallback = "10.0.0.99"
realservers = ["10.0.0.1", { address = "10.0.0.2", weight = 2 }]
"#;

fn table(commands: &str) -> Table {
    let commands = restore("ipvsadm", commands, &Numeric).unwrap();
    let ops: Vec<Op> = commands
        .into_iter()
        .filter_map(|(_, command)| match command {
            Command::Change(op) => Some(op),
            _ => None,
        })
        .collect();
    let mut table = Table::new();
    for op in &ops {
        apply(&mut table, op).unwrap();
    }
    table
}

fn checked(config: &Config, down: &[&str]) -> HealthByKey {
    let service = &config.services[0];
    let health = |realserver: &Realserver| {
        let is_down = down.contains(&realserver.name.as_str());
        let (health, result) =
            if is_down { (Health::Down, "L4CON result") } else { (Health::Up, "L4OK result") };
        (
            Key::Realserver(service.name.clone(), realserver.name.clone()),
            CheckResult { health, detail: result.to_owned() },
        )
    };
    service.realservers.iter().map(health).collect()
}

#[test]
fn the_table_is_compared_with_the_file_and_the_health() {
    let config = Config::parse("f".as_ref(), FILE.as_bytes()).unwrap();
    let service = "-A -t 192.0.2.1:80 -s rr\n";
    let first = "-a -t 192.0.2.1:80 -r 10.0.0.1:80 -m\n";
    let second = "-a -t 192.0.2.1:80 -r 10.0.0.2:80 -m -w 2\n";
    // (table, realservers that are down, differences)
    let cases: [(String, &[&str], &[&str]); 9] = [
        ([service, first, second].concat(), &[], &[]),
        ([service, first].concat(), &["10.0.0.2"], &[]),
        ([service, first, "-a -t 192.0.2.1:80 -r 10.0.0.2:80 -m -w 0"].concat(), &["10.0.0.2"], &[]),
        ([service, "-a -t 192.0.2.1:80 -r 10.0.0.99:80 -m"].concat(), &["10.0.0.1", "10.0.0.2"], &[]),
        (
            [service, first, second].concat(),
            &["10.0.0.2"],
            &["10.0.0.2:80: the kernel sends connections, but its check fails (L4CON result)"],
        ),
        (
            [service, second].concat(),
            &[],
            &["10.0.0.1:80: not in the kernel, but its check passes (L4OK result)"],
        ),
        (
            ["-A -t 192.0.2.1:80 -s wlc -p 60\n", "-a -t 192.0.2.1:80 -r 10.0.0.1:80 -g\n", second].concat(),
            &[],
            &[
                "scheduler wlc in the kernel, rr in the file",
                "persistence 60 s in the kernel, none in the file",
                "10.0.0.1:80: forwarding method dr in the kernel, nat in the file",
            ],
        ),
        (
            [service, first, second, "-a -t 192.0.2.1:80 -r 10.0.0.3:80 -m"].concat(),
            &[],
            &["10.0.0.3:80: this realserver is not in the file"],
        ),
        (String::new(), &[], &["the kernel has no such service"]),
    ];
    for (commands, down, expected) in cases {
        let expected: Vec<String> =
            expected.iter().map(|what| format!("tcp 192.0.2.1:80 (service http): {what}")).collect();
        assert_eq!(differences(&config, &checked(&config, down), &table(&commands)), expected, "{commands}");
    }
    let other = table("-A -u 192.0.2.1:53 -s rr");
    assert_eq!(
        differences(&config, &checked(&config, &[]), &other)[1],
        "udp 192.0.2.1:53: this service is not in the file"
    );
}
