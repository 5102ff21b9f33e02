//! A kernel without IPVS. These tests run before all others, since they hide the kernel modules.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use harness::director::{LVSD, error_message};
use harness::modules::module_requests;
use harness::three_directors::{NAMES, ThreeDirectors, VIP, VIPS, config_with_realservers, with_witness};
use harness::unprivileged::{UNPRIVILEGED, give_to_nobody};
use harness::wait::until;
use lvsd::kernel::nat::conntrack::transfer;
use lvsd::kernel::tables::drops_by_netlink;

const FILE: &str = r#"
    [[vip]]
    name = "web"
    addresses = ["192.0.2.205/24"]
    interface = "lo"

    [[service]]
    name = "web"
    vip = "web"
    port = 80
    forward = "nat"
    monitor = "none"
    realservers = ["192.0.2.101"]
"#;

/// Hides the kernel modules until dropped.
struct HiddenModules;

impl HiddenModules {
    fn new() -> Self {
        assert!(std::env::var_os("LVSD_LAB").is_some(), "this needs the guest");
        assert!(!Path::new("/sys/module/ip_vs").exists(), "this test must run first in the guest");
        let hidden = Command::new("mount").args(["-t", "tmpfs", "none", MODULES]).status();
        assert!(hidden.unwrap().success());
        Self
    }
}

impl Drop for HiddenModules {
    fn drop(&mut self) {
        assert!(Command::new("umount").arg(MODULES).status().unwrap().success());
    }
}

const MODULES: &str = "/lib/modules";

fn unload_ipvs() {
    until("IPVS is unloaded", || {
        Command::new("modprobe")
            .args(["--remove", "ip_vs_lblc", "ip_vs_lblcr", "ip_vs"])
            .status()
            .unwrap()
            .success()
    });
}

#[test]
fn start_fails_with_a_remedy_and_changes_nothing() {
    let _hidden = HiddenModules::new();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("lvsd.toml");
    fs::write(&file, FILE).unwrap();
    let lvsd = |arguments: &[&str]| {
        let mut command = Command::new("timeout");
        command.args(["60", LVSD]).args(arguments).arg(&file);
        command.arg("--socket").arg(directory.path().join("lvsd.sock"));
        command.env("STATE_DIRECTORY", directory.path()).output().unwrap()
    };
    for arguments in [&["run", "-c"][..], &["plan"]] {
        let message = error_message(&lvsd(arguments));
        assert_eq!(
            message,
            "lvsd: the kernel has no IPVS; load it with `modprobe ip_vs` (in a container: on the host)\n"
        );
    }
    assert!(!fs::read_to_string("/proc/net/fib_trie").unwrap().contains("192.0.2.205"));
    assert_eq!(fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap(), "0\n");
    assert!(lvsd(&["check"]).status.success(), "a file can be checked anywhere");
}

/// Kernels before Linux 5.16 do not load the module by themselves.
#[test]
fn lvsd_loads_the_module_if_the_kernel_does_not() {
    const LOADER: &str = "/proc/sys/kernel/modprobe";
    assert!(std::env::var_os("LVSD_LAB").is_some(), "this needs the guest");
    let loader = fs::read(LOADER).unwrap();
    fs::write(LOADER, "/bin/false").unwrap();
    let listed = Command::new(LVSD).args(["ipvs", "-L", "-n"]).output();
    fs::write(LOADER, loader).unwrap();
    // The other tests here need a kernel without IPVS.
    let removed = Command::new("modprobe").args(["--remove", "ip_vs"]).status();
    let listed = listed.unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    assert!(removed.unwrap().success());
}

/// Each attempt would make the asking thread wait for `modprobe`.
#[test]
fn a_missing_ctnetlink_is_requested_once_and_used_when_loaded() {
    const MODULE: &str = "nf_conntrack_netlink";
    let modprobe =
        |arguments: &[&str]| assert!(Command::new("modprobe").args(arguments).status().unwrap().success());
    modprobe(&["--remove", MODULE]);
    modprobe(&["nfnetlink"]);
    let vips = ["192.0.2.205".parse().unwrap()].into();

    let hidden = HiddenModules::new();
    let requests = module_requests(|| {
        for _ in 0..3 {
            let error = transfer::list(&vips).unwrap_err();
            assert!(error.to_string().contains(&format!("`modprobe {MODULE}`")), "{error}");
            assert_eq!(drops_by_netlink(), None);
        }
    });
    assert_eq!(requests.matches("nfnetlink-subsys-1").count(), 1, "{requests}");

    drop(hidden);
    modprobe(&[MODULE]);
    assert!(transfer::list(&vips).unwrap().is_empty());
}

#[test]
fn a_witness_starts_without_privileges() {
    const CLUSTER: &str = r#"
        [cluster]
        name = "web"
        port = 1694
        keys = "authkeys"
        nodes = [
          { name = "a", links = ["127.0.0.1"] },
          { name = "b", links = ["127.0.0.2"] },
          { name = "c", links = ["127.0.0.3"], role = "witness" },
        ]
    "#;
    let _hidden = HiddenModules::new();
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    fs::write(path("lvsd.toml"), [CLUSTER, FILE].concat()).unwrap();
    fs::write(path("authkeys"), "auth 1\n1 sha256 the laboratory's own secret\n").unwrap();
    fs::set_permissions(path("authkeys"), fs::Permissions::from_mode(0o600)).unwrap();
    give_to_nobody(directory.path());
    let lvsd = |prefix: &[&str], arguments: &[&str]| {
        let mut command = Command::new("env");
        command.args(prefix).arg(LVSD).arg("--socket").arg(path("lvsd.sock")).args(arguments);
        command.env("STATE_DIRECTORY", directory.path());
        command
    };
    let mut daemon =
        lvsd(UNPRIVILEGED, &["--node", "c", "run", "-c"]).arg(path("lvsd.toml")).spawn().unwrap();
    until("the witness shows its status", || {
        assert_eq!(daemon.try_wait().unwrap(), None, "lvsd ended");
        let status = lvsd(&[], &["status"]).output().unwrap();
        String::from_utf8_lossy(&status.stdout).contains("no quorum (1 of 3 nodes heard, 2 needed)\n")
    });
    assert!(lvsd(&[], &["release"]).status().unwrap().success());
    assert!(daemon.wait().unwrap().success());
}

#[test]
fn an_unprivileged_container_gets_its_vip_and_refuses_a_service() {
    const INSIDE: &str = "ip link set lo up
        $0 run -c lvsd.toml --socket lvsd.sock &
        until ip address | grep -q 192.0.2.205; do kill -0 $!; sleep 0.2; done
        until $0 --socket lvsd.sock status; do sleep 0.2; done
        mv service.toml lvsd.toml
        $0 --socket lvsd.sock reload 2>&1 && exit 1
        $0 --socket lvsd.sock release";
    let directory = tempfile::tempdir().unwrap();
    let (vip, _) = FILE.split_once("[[service]]").unwrap();
    fs::write(directory.path().join("lvsd.toml"), vip).unwrap();
    fs::write(directory.path().join("service.toml"), FILE).unwrap();
    let mut command = Command::new("timeout");
    command.args(["60", "unshare", "--map-root-user", "--net", "sh", "-ec", INSIDE, LVSD]);
    let output =
        command.current_dir(directory.path()).env("STATE_DIRECTORY", directory.path()).output().unwrap();
    // The other tests here need a kernel without IPVS.
    unload_ipvs();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("IPVS needs CAP_NET_ADMIN in the initial user namespace"), "{text}");
}

/// This test is the last of this file, since it loads IPVS.
#[test]
fn vips_need_no_ipvs_before_the_first_service() {
    let mut cluster = ThreeDirectors::with_realservers(1);
    unload_ipvs();
    let hidden = HiddenModules::new();
    cluster.start_with(&[&with_witness(), VIPS].concat());
    cluster.until_settled();
    cluster.run(0, ["vip", "move", "web", NAMES[1]]);
    until("all nodes are healthy", || (0..3).all(|index| cluster.status(index).problems.is_empty()));
    for director in &cluster.directors {
        let errors: Vec<_> =
            director.events().into_iter().filter(|event| event.kind.ends_with("_error")).collect();
        assert!(errors.is_empty(), "{errors:?}");
    }

    let file = config_with_realservers(&with_witness(), VIPS, 1);
    let refusal = error_message(&cluster.directors[0].reload(&file));
    assert!(refusal.contains("the kernel has no IPVS"), "{refusal}");
    drop(hidden);
    for director in &cluster.directors {
        assert!(director.reload(&file).status.success());
    }
    until("a client is served", || cluster.client.request(&format!("{VIP}:80")).is_ok());
}
