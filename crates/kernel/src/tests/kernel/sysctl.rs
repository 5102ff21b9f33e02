use std::fs;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};

use crate::sysctl::{Error, Sysctl, Sysctls};
use crate::test_network::{enter_new_network, interface, ip};

#[test]
#[ignore = "needs the lab's kernel"]
fn sysctls_are_written_to_and_read_from_the_kernel() {
    enter_new_network();
    ip("link add vlan.7 type dummy");
    let sysctls = Sysctls::default();
    for (sysctl, path) in [
        (Sysctl::Ipv4Forward, "net/ipv4/ip_forward"),
        (Sysctl::Ipv6Forward, "net/ipv6/conf/all/forwarding"),
        (Sysctl::SendRedirects(interface("vlan.7")), "net/ipv4/conf/vlan.7/send_redirects"),
        (Sysctl::SendRedirectsAll, "net/ipv4/conf/all/send_redirects"),
    ] {
        for value in [true, false, true] {
            sysctls.write(&sysctl, &value.into()).unwrap();
            let text = fs::read_to_string(format!("/proc/sys/{path}")).unwrap();
            assert_eq!(text.trim(), if value { "1" } else { "0" }, "{sysctl}");
            assert_eq!(sysctls.read(&sysctl).unwrap(), Some(value.into()), "{sysctl}");
        }
    }
    let elsewhere = Sysctl::SendRedirects(interface("eth7"));
    assert_eq!(sysctls.read(&elsewhere).unwrap(), None);
}

#[test]
#[ignore = "needs the lab's kernel"]
fn read_only_sysctls_cause_a_permission_error() {
    enter_new_network();
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    for arguments in ["--make-rprivate /", "--bind /proc/sys /proc/sys", "-o remount,bind,ro /proc/sys"] {
        assert!(Command::new("mount").args(arguments.split(' ')).status().unwrap().success());
    }
    let sysctls = Sysctls::default();
    let correct = false.into();
    assert_eq!(sysctls.write(&Sysctl::Ipv4Forward, &correct).unwrap(), correct, "this needs no permission");
    let error = sysctls.write(&Sysctl::Ipv4Forward, &true.into()).unwrap_err();
    assert!(matches!(error, Error::NotPermitted(..)), "{error:?}");
}
