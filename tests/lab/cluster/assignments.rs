//! `on_acquire` with `retry`, against a provider that is a directory.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use harness::three_directors::{NAMES, ThreeDirectors, VIPS, with_witness};
use harness::wait::{throughout, until};

/// Assigns the VIP to the caller's last address. Files with the caller's address make it fail or wait.
const PROVIDER: &str = r#"
cd "$(dirname "$0")"
me=$(ip -4 -brief address show eth1 | grep -o '\.20[0-9]' | tr -d .)
if [ "$1" = verify ]; then
    [ ! -e down ] || exit 2
    [ "$(cat assigned)" = "$me" ]
    exit
fi
[ ! -e "fail-$me" ] || { echo 'too many requests'; exit 1; }
while [ -e "slow-$me" ]; do touch waiting; sleep 0.2; done
echo "$me" >assigned
"#;

struct Provider(PathBuf);

impl Provider {
    fn set(&self, file: &str, text: &str) {
        fs::write(self.0.join(file), text).unwrap();
    }

    fn remove(&self, file: &str) {
        fs::remove_file(self.0.join(file)).unwrap();
    }

    fn routes_to(&self, index: usize) -> bool {
        fs::read_to_string(self.0.join("assigned")).is_ok_and(|text| text == format!("{}\n", 201 + index))
    }
}

fn start() -> (ThreeDirectors, Provider) {
    let mut cluster = ThreeDirectors::with_realservers(0);
    let provider = Provider(cluster.station.directory().to_owned());
    provider.set("provider", PROVIDER);
    let script = provider.0.join("provider");
    let program = |step| format!("run = '/bin/sh', args = ['{}', '{step}'], user = 'root'", script.display());
    cluster.start_with(&format!(
        "{}{VIPS}on_acquire = {{ {}, retry = true }}\nverify = {{ {}, interval = '1s' }}\n",
        with_witness(),
        program("assign"),
        program("verify")
    ));
    cluster.until_settled();
    until_assigned(&cluster, &provider, 0);
    (cluster, provider)
}

#[track_caller]
fn until_assigned(cluster: &ThreeDirectors, provider: &Provider, index: usize) {
    until("the owner has the assignment", || {
        cluster.has_vip(index) && provider.routes_to(index) && !cluster.status(index).vips[0].pending
    });
}

#[test]
fn a_failed_request_is_repeated_and_then_moves_the_vip() {
    let (cluster, provider) = start();
    provider.set("fail-202", "");
    cluster.run(0, ["node", "standby", NAMES[0]]);
    until("the request has failed often", || cluster.status(0).vips[0].assignment_failed == [NAMES[1]]);
    assert!(cluster.has_event(1, "vip_program_failed", "too many requests"));
    assert!(cluster.has_vip(1) && cluster.status(0).vips[0].pending);
    provider.remove("fail-202");
    until_assigned(&cluster, &provider, 1);

    provider.set("fail-201", "");
    cluster.run(0, ["node", "online", NAMES[0]]);
    until("the request has failed often", || cluster.status(1).vips[0].assignment_failed == [NAMES[0]]);
    until_assigned(&cluster, &provider, 1);
    provider.remove("fail-201");
    cluster.run(1, ["vip", "cleanup", "web"]);
    until_assigned(&cluster, &provider, 0);
}

#[test]
fn a_release_ends_the_request_and_a_late_call_is_corrected() {
    let (cluster, provider) = start();
    provider.set("slow-202", "");
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    until("the request runs", || provider.0.join("waiting").exists());
    until("the VIP is pending", || cluster.status(0).vips[0].pending);
    assert!(!cluster.directors[1].lvsd(["status"]).status.success());
    cluster.run(0, ["vip", "release", "web"]);
    until_assigned(&cluster, &provider, 0);

    // Without verifications, nothing would undo the end of the former owner's request.
    provider.set("down", "");
    provider.remove("slow-202");
    throughout(Duration::from_secs(6), "nothing changes", || cluster.has_vip(0) && provider.routes_to(0));
    assert!(cluster.has_event(
        0,
        "vip_program_failed",
        "`verify` could not tell where the address is assigned"
    ));

    provider.remove("down");
    provider.set("assigned", "202\n");
    until_assigned(&cluster, &provider, 0);
}
