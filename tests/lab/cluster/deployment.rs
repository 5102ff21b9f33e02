//! Scripts take realservers out of service and back with `--wait` and `--keep`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use harness::client::{Client, Ending, Load, Pace};
use harness::director::LVSD;
use harness::repetitions;
use harness::responder::Responder;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, config, with_witness};
use harness::wait::{throughout, until};
use nix::sys::signal::Signal;

use super::sync::raise_file_limit;

/// The test restarts the server that this script prints, and then answers with a line.
const DEPLOYMENT: &str = r#"
for host in 220 221 222 223 224 225; do
    "$@" realserver drain "http/192.168.71.$host" --keep 5 --wait --timeout 1m >&2
    echo "$host"
    read -r restarted
    "$@" realserver enable "http/192.168.71.$host" --wait --timeout 1m >&2
done
"#;

fn start() -> ThreeDirectors {
    let mut cluster = ThreeDirectors::new();
    cluster.start_with(&config(&with_witness(), VIPS));
    cluster.until_settled();
    cluster
}

#[test]
fn a_rolling_deployment_from_a_standby_fails_no_request() {
    raise_file_limit();
    let mut cluster = start();
    // A fixed delay after the drain would not cover the second request.
    let ending = Ending::SecondRequest(Duration::from_secs(3));
    let client = Client {
        ending,
        timeout: Duration::from_secs(5),
        ..Client::new(&cluster.client, &format!("{VIP}:80"))
    };
    let per_second = u32::try_from(repetitions(5, 300)).unwrap();
    let load = Load::new(client).with_requests(Pace::Every(Duration::from_secs(1) / per_second));
    let mut shell = Command::new("sh");
    shell.args(["-ec", DEPLOYMENT, "sh", LVSD, "--socket"]).arg(cluster.directors[1].socket());
    let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    for (index, host) in BufReader::new(shell.stdout.take().unwrap()).lines().enumerate() {
        drop(cluster.responders.remove(index));
        let server =
            Responder::start(&cluster.realservers[index], [format!("192.168.71.{}:80", host.unwrap())]);
        cluster.responders.insert(index, server);
        writeln!(shell.stdin.as_ref().unwrap()).unwrap();
    }
    assert!(shell.wait().unwrap().success());
    let report = load.stop();
    report.assert_no_failures();
    assert!(report.answered() >= repetitions(50, 5_000), "{report}");
}

#[test]
fn a_wait_follows_the_vip_and_concurrent_drains_keep_their_minimum() {
    let mut cluster = start();
    assert!(cluster.directors[2].expect_exit(1, "realserver drain web1 --wait").contains("witness"));

    let mut connections = (0..6).map(|_| cluster.client.connect(&format!("{VIP}:80")).unwrap());
    let mut connection = connections.find(|it| it.realserver == "rs1").unwrap();
    let mut drain = Command::new(LVSD);
    drain
        .args(["realserver", "drain", "192.168.71.220", "--wait", "--socket"])
        .arg(cluster.directors[0].socket());
    let mut drain = cluster.nodes[0].spawn("drain", drain);
    until("the drain is confirmed", || cluster.has_event(0, "operator_command", "gets no new connections"));
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    cluster.stop(0, Signal::SIGTERM);
    cluster.start_again(0);
    throughout(Duration::from_secs(3), "the command waits", || drain.exited().is_none());
    assert_eq!(connection.request().unwrap(), "rs1");
    drop(connection);
    assert!(drain.wait().success());

    let statuses = thread::scope(|scope| {
        let scripts = [0, 1, 2, 3].map(|index| {
            let path = format!("/v1/realserver?realserver=192.168.71.{}&override=drain&keep=4", 221 + index);
            let director = &cluster.directors[index % 2];
            scope.spawn(move || director.request("POST", &path).unwrap())
        });
        scripts.map(|script| script.join().unwrap())
    });
    let refused = statuses.iter().filter(|(_, text)| text.contains("3 of its realservers would serve"));
    assert_eq!(refused.count(), 3, "{statuses:?}");
    assert_eq!(cluster.status(1).services[0].serving, 4);

    cluster.cut_off(0);
    until("it has no majority", || cluster.status(0).cluster.is_some_and(|it| !it.quorate));
    assert!(
        cluster.directors[0]
            .expect_exit(1, "realserver drain 192.168.71.225 --keep 0")
            .contains("no majority")
    );
}
