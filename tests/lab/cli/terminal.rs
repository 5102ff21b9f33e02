//! What commands show on a terminal of 80 columns.

use std::fs;

use harness::director::Director;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, config, drop_packets, with_witness};
use harness::wait::until;
use lvsd::status::{Health, RealserverState};

const COLUMNS: usize = 80;
const COMMANDS: [&str; 24] = [
    "--help",
    "status",
    "status --all",
    "status http",
    "events",
    "events --all",
    "doctor",
    "doctor --all",
    "history",
    "connections --all",
    "explain 192.168.71.220",
    "explain service http",
    "explain vip web",
    "explain node litsha22",
    "explain nonsense",
    "vip list",
    "vip explain",
    "vip move web litsha23",
    "node list",
    "cluster status",
    "realserver list",
    "realserver enable 192.168.71.221",
    "realserver drain nonsense",
    "reload",
];

/// Whether a line is the released first line of the status, or a command that an operator copies.
fn may_overflow(command: &str, number: usize, line: &str) -> bool {
    let text = line.trim_start();
    let is_first_line = number == 0 && matches!(command, "status" | "status --all");
    let is_only_command = text.starts_with('`') && text.trim_end_matches(['.', ',', ';', ':']).ends_with('`');
    is_first_line || text.starts_with("Next:") || text.starts_with("# ") || is_only_command
}

fn screen(director: &Director, command: &str) -> String {
    // Without a keyboard, dangerous commands do not pause.
    let output = director.on_terminal_of(COLUMNS, &format!("{command} </dev/null"));
    String::from_utf8(output.stdout).unwrap().replace('\r', "")
}

fn assert_all_fit(director: &Director) {
    let invalid = director.config().with_file_name("invalid.toml");
    fs::write(
        &invalid,
        file().replace("\"192.168.71.223\"", "\"192.168.71.223 80\"").replace("port =", "prot ="),
    )
    .unwrap();
    let with_files = [
        ("check", director.config()),
        ("plan", director.config()),
        ("check", invalid.clone()),
        ("apply --dry-run", invalid),
    ];
    let with_files = with_files.map(|(command, path)| format!("{command} {}", path.display()));

    let mut too_wide = Vec::new();
    for command in COMMANDS.into_iter().chain(with_files.iter().map(String::as_str)) {
        let text = screen(director, command);
        println!("$ lvsd {command}\n{text}");
        assert!(!text.trim().is_empty(), "{command}");
        for (number, line) in text.lines().enumerate() {
            if line.chars().count() > COLUMNS && !may_overflow(command, number, line) {
                too_wide.push(format!("{command}: {line}"));
            }
        }
    }
    assert!(too_wide.is_empty(), "{too_wide:#?}");
}

fn file() -> String {
    config(&with_witness(), VIPS)
}

#[test]
fn commands_fit_80_columns_in_a_healthy_and_in_a_broken_cluster() {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&file());
    cluster.until_settled();
    let _connection = cluster.client.connect(&format!("{VIP}:80")).unwrap();
    let director = &cluster.directors[0];
    assert_all_fit(director);
    assert!(!screen(director, "events").contains("cib_changed"));
    assert!(screen(director, "events --all").contains("cib_changed"));
    assert!(screen(director, "explain web").starts_with(&format!("vip web  on {}", NAMES[0])));

    drop_packets(&cluster.nodes[0], "output", "ip daddr 192.168.71.220");
    until("a realserver is down", || {
        cluster.status(0).services[0].realservers[0].state == RealserverState::Down
    });
    cluster.cut_off(1);
    cluster.cut_off(2);
    until("the VIP has lost its owner", || {
        let status = cluster.status(0);
        status.health == Health::Critical && status.vips[0].owner.is_none()
    });
    assert_all_fit(director);
    assert!(screen(director, "status").contains("/runbooks/no-quorum.md"));
    for command in ["status", "status --all", "vip list", "explain web"] {
        assert!(screen(director, command).contains("owner unknown"), "{command}");
    }
}
