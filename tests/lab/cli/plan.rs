//! `lvsd plan` prints the changes of a start or reload without making them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

use harness::director::{Director, error_message};
use harness::nginx;
use harness::realserver::{Forward, Realserver};
use harness::standalone_director::StandaloneDirector;
use harness::topology::{Topology, config, service};
use harness::wait::until;

const WEB: &str = "vip = 'web'\nport = 80\nscheduler = 'rr'\nforward = 'nat'";
const RS1: &str = "{ name = 'rs1', address = '192.168.71.101' }";

fn status_and_lines(output: &Output) -> (Option<i32>, Vec<String>) {
    let lines = String::from_utf8(output.stdout.clone()).unwrap();
    (output.status.code(), lines.lines().map(str::to_owned).collect())
}

#[test]
fn plan_prints_changes_without_making_them() {
    let host = StandaloneDirector::new();
    let mut director = host.idle_director(&service(WEB, [RS1.to_owned()]));
    let before = host.snapshot();

    let plan = status_and_lines(&director.plan());
    let expected = [
        "set net.ipv4.ip_forward = 1",
        "set net.ipv4.conf.eth0.send_redirects = 0",
        "set net.ipv4.conf.all.send_redirects = 0",
        "add service tcp 192.168.71.205:80 (rr)",
        "add destination 192.168.71.101:80 to tcp 192.168.71.205:80 (masquerade, weight 1)",
        "add address 192.168.71.205/24 on eth0",
        "add address fd00:71::205/64 on eth0",
        "2 addresses added, 1 realserver added, 1 service added, 3 sysctls changed",
    ];
    assert_eq!((plan.0, sorted(plan.1)), (Some(2), sorted(expected.map(str::to_owned).to_vec())));
    assert_eq!(host.snapshot(), before);

    director.start_again();
    assert_eq!(status_and_lines(&director.plan()), (Some(0), vec!["nothing to change".to_owned()]));

    director.write(&config(&service(
        "vip = 'web'\nport = 80\nscheduler = 'lc'\nforward = 'nat'",
        [RS1.to_owned()],
    )));
    let plan = status_and_lines(&director.plan());
    assert_eq!(
        plan,
        (
            Some(2),
            vec![
                r#"service web: scheduler "rr" -> "lc""#.into(),
                "edit service tcp 192.168.71.205:80 (lc)".into(),
                "1 service changed".into()
            ]
        )
    );

    director.write("nonsense");
    let output = director.plan();
    let complaint = error_message(&output);
    assert!(complaint.contains("lvsd.toml:1:"), "{complaint}");
}

#[test]
fn a_misspelt_path_is_shown_and_tried_before_it_harms_clients() {
    const DIFFERENCE: &str = r#"service web: monitor path "/" -> "/helth""#;
    const SUMMARY: &str = "the settings differ; the IPVS table stays the same";
    const FAILURE: &str = "service web: 3 of 3 realservers would fail: status 404 Not Found";
    let topology = Topology::new();
    let realservers: [Realserver; 3] = topology.realservers(Forward::Dr);
    let _servers = realservers.each_ref().map(|it| nginx::start(it.node(), 8099));
    let file = |path: &str| {
        let monitor = format!("{{ type = 'http', port = 8099, path = '{path}', fall = 1 }}");
        config(
            &service("vip = 'web'\nport = 80", realservers.iter().map(Realserver::toml))
                .replace("\"none\"", &monitor),
        )
    };
    let plan = |director: &Director, options: &str| {
        director.lvsd(["plan", director.config().to_str().unwrap()].into_iter().chain(options.split(' ')))
    };
    let lines =
        |status, lines: &[&str]| (Some(status), lines.iter().map(ToString::to_string).collect::<Vec<_>>());

    let mut director = Director::new(&topology.director, &file("/helth"));
    let without_daemon = plan(&director, "--try");
    assert_eq!(status_and_lines(&without_daemon).1.last().unwrap(), FAILURE);
    assert!(
        String::from_utf8_lossy(&without_daemon.stderr).contains("are for checks through the VIP"),
        "{without_daemon:?}"
    );

    director.write(&file("/"));
    director.start_again();
    until("the table is complete", || director.plan().status.success());
    director.write(&file("/helth"));
    assert_eq!(status_and_lines(&director.plan()), lines(2, &[DIFFERENCE, SUMMARY]));
    assert_eq!(status_and_lines(&plan(&director, "--kernel")), lines(0, &[SUMMARY]));
    assert_eq!(status_and_lines(&plan(&director, "--try")), lines(3, &[DIFFERENCE, SUMMARY, FAILURE]));
    assert_eq!(topology.client.requests("192.168.71.205:80", 3).len(), 3);

    director.write(&file("/health"));
    let output = plan(&director, "--try --json");
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (output.status.code(), json["tried"][0]["results"][2]["verdict"].as_str()),
        (Some(2), Some("pass")),
        "{json}"
    );
    assert_eq!(
        status_and_lines(&director.lvsd(["reload"])),
        lines(0, &[&DIFFERENCE.replace("helth", "health"), SUMMARY])
    );
    director.set_env("MAINPID", "1".as_ref());
    assert_eq!(
        status_and_lines(&director.reload(&file("/"))),
        lines(0, &["settings: changed", SUMMARY]),
        "the journal gets no value"
    );
}

#[test]
fn access_to_the_socket_is_not_enough_to_try_or_to_read_a_file() {
    let host = StandaloneDirector::new();
    let director = host.start_director(&service(&format!("{WEB}\ndrain_timeout = '77s'"), [RS1.to_owned()]));
    for path in director.socket().ancestors().take(3) {
        fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
    let file = config(&service(WEB, [RS1.to_owned()]));
    let post = |uid, route: &str| {
        let mut curl = Command::new("curl");
        curl.uid(uid).arg("--unix-socket").arg(director.socket()).args([
            "--data-binary",
            &file,
            &format!("http://lvsd/v1/{route}"),
        ]);
        String::from_utf8(curl.output().unwrap().stdout).unwrap()
    };
    assert!(post(0, "plan?file=/lvsd.toml&try=true").contains("77s"));
    assert!(post(65534, "plan?file=/lvsd.toml&try=true").contains("only root can try"));
    director.write(&file);
    for answer in ["plan?file=/lvsd.toml", "reload"].map(|route| post(65534, route)) {
        assert!(answer.contains("only root can see") && !answer.contains("77s"), "{answer}");
    }
}

/// Sorts all lines but the last, which is the summary.
fn sorted(mut lines: Vec<String>) -> Vec<String> {
    if let Some((_, steps)) = lines.split_last_mut() {
        steps.sort();
    }
    lines
}
