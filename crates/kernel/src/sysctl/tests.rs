use std::fs;
use std::path::Path;

use config::Interface;

use super::{Error, Sysctl, Sysctls, Value};

fn send_redirects(interface: &str) -> Sysctl {
    Sysctl::SendRedirects(Interface::new(interface).unwrap())
}

fn set(root: &Path, path: &str, value: &str) {
    let path = root.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, value).unwrap();
}

#[test]
fn each_sysctl_has_its_path_and_name() {
    let cases = [
        (Sysctl::Ipv4Forward, "net/ipv4/ip_forward", "net.ipv4.ip_forward"),
        (Sysctl::Ipv6Forward, "net/ipv6/conf/all/forwarding", "net.ipv6.conf.all.forwarding"),
        (send_redirects("eth0"), "net/ipv4/conf/eth0/send_redirects", "net.ipv4.conf.eth0.send_redirects"),
        (
            send_redirects("eth0.7"),
            "net/ipv4/conf/eth0.7/send_redirects",
            "net.ipv4.conf.eth0/7.send_redirects",
        ),
        (Sysctl::SendRedirectsAll, "net/ipv4/conf/all/send_redirects", "net.ipv4.conf.all.send_redirects"),
        (Sysctl::PingGroupRange, "net/ipv4/ping_group_range", "net.ipv4.ping_group_range"),
        (Sysctl::SyncThreshold, "net/ipv4/vs/sync_threshold", "net.ipv4.vs.sync_threshold"),
    ];
    for (sysctl, path, name) in cases {
        assert_eq!(sysctl.path(), path);
        assert_eq!(sysctl.to_string(), name);
        assert_eq!(name.parse::<Sysctl>().unwrap(), sysctl);
    }
}

#[test]
fn values_are_read_as_the_kernel_prints_them() {
    let root = tempfile::tempdir().unwrap();
    let sysctls = Sysctls::under(root.path());
    assert_eq!(sysctls.read(&Sysctl::Ipv4Forward).unwrap(), None);
    for (text, value) in [("0\n", false), ("1\n", true), ("2\n", true), ("-1\n", true), ("1", true)] {
        set(root.path(), "net/ipv4/ip_forward", text);
        assert_eq!(sysctls.read(&Sysctl::Ipv4Forward).unwrap(), Some(value.into()), "{text:?}");
    }
    for text in ["", "\n", "on\n", "1 1\n", "99999999999\n", "\u{0}"] {
        set(root.path(), "net/ipv4/ip_forward", text);
        let error = sysctls.read(&Sysctl::Ipv4Forward).unwrap_err();
        assert!(matches!(error, Error::NotANumber(..)), "{text:?}: {error}");
        assert!(sysctls.write(&Sysctl::Ipv4Forward, &true.into()).is_err(), "{text:?}");
    }
}

#[test]
fn a_sysctl_can_have_several_numbers() {
    let root = tempfile::tempdir().unwrap();
    let sysctls = Sysctls::under(root.path());
    set(root.path(), "net/ipv4/vs/sync_threshold", "3\t50\n");
    assert_eq!(sysctls.write(&Sysctl::SyncThreshold, &"0 0".into()).unwrap(), "3 50".into());
    assert_eq!(sysctls.read(&Sysctl::SyncThreshold).unwrap(), Some("0 0".into()));
    set(root.path(), "net/ipv4/vs/sync_threshold", "3 many\n");
    assert!(matches!(sysctls.read(&Sysctl::SyncThreshold), Err(Error::NotANumber(..))));
}

#[test]
fn only_a_different_value_is_written() {
    let root = tempfile::tempdir().unwrap();
    let sysctls = Sysctls::under(root.path());
    let path = root.path().join("net/ipv4/ip_forward");
    set(root.path(), "net/ipv4/ip_forward", "2\n");

    assert_eq!(sysctls.write(&Sysctl::Ipv4Forward, &true.into()).unwrap(), true.into());
    assert_eq!(fs::read_to_string(&path).unwrap(), "2\n", "a value that means the same must not be replaced");
    assert_eq!(sysctls.write(&Sysctl::Ipv4Forward, &false.into()).unwrap(), true.into());
    assert_eq!(fs::read_to_string(&path).unwrap(), "0\n");
    assert_eq!(sysctls.write(&Sysctl::Ipv4Forward, &true.into()).unwrap(), false.into());
    assert_eq!(fs::read_to_string(&path).unwrap(), "1\n");
}

#[test]
fn a_missing_sysctl_is_not_created() {
    let root = tempfile::tempdir().unwrap();
    let sysctls = Sysctls::under(root.path());
    for (sysctl, remedy) in [
        (Sysctl::Ipv6Forward, "no IPv6"),
        (send_redirects("eth7"), "no interface eth7"),
        (Sysctl::Ipv4Forward, "mounted"),
    ] {
        let error = sysctls.write(&sysctl, &true.into()).unwrap_err();
        assert!(matches!(error, Error::Absent(_)), "{error:?}");
        assert!(error.to_string().contains(remedy), "{error}");
    }
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
}

#[test]
fn a_sysctl_that_cannot_be_read_is_not_written() {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("net/ipv4/ip_forward")).unwrap();
    let error = Sysctls::under(root.path()).write(&Sysctl::Ipv4Forward, &true.into()).unwrap_err();
    assert!(matches!(error, Error::Read(..)), "{error:?}");
}

#[test]
fn a_value_that_the_kernel_does_not_keep_is_an_error() {
    // Writing 0 to this file resets it to its default value. Only root may use the file of another thread.
    let timer_slack = format!("/proc/{}/timerslack_ns", nix::unistd::gettid());
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join("net/ipv4")).unwrap();
    std::os::unix::fs::symlink(timer_slack, root.path().join("net/ipv4/ip_forward")).unwrap();
    let error = Sysctls::under(root.path()).write(&Sysctl::Ipv4Forward, &false.into()).unwrap_err();
    assert!(matches!(error, Error::NotKept(_, Value::Switch(true))), "{error:?}");
    assert_eq!(error.to_string(), "net.ipv4.ip_forward is still 1 after writing it");
}
