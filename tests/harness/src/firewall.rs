//! Firewalls on a node. Debian's ufw and firewalld keep their files in `/etc`, so their tests run alone.

use std::process::Command;

use nix::libc;
use socket2::{Domain, Socket, Type};

use crate::network::{Node, Process};
use crate::wait::until;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/samples");
/// The address of the system bus on which firewalld listens.
pub const BUS: (&str, &str) = ("DBUS_SYSTEM_BUS_ADDRESS", "unix:abstract=firewalld");

/// Adds the table `firewall`, which is stateful like ufw, and accepts the new connections that match `open`.
pub fn stateful(node: &Node, open: &str) {
    let known = "policy drop; ct state established,related accept; ct state invalid drop";
    let rules = format!(
        "table inet firewall {{
            chain input {{ type filter hook input priority 0; {known}; iif lo accept; meta l4proto icmpv6 accept; {open} accept; }}
            chain forward {{ type filter hook forward priority 0; {known}; }}
        }}"
    );
    node.run(["nft", &rules]);
}

/// Adds the table `gateway`, which masquerades everything.
pub fn masquerade(node: &Node) {
    node.run(["nft", "table inet gateway { chain out { type nat hook postrouting priority srcnat; oif != lo masquerade; }; }"]);
}

/// Does the same as `conntrack -F`.
pub fn flush_conntrack(node: &Node) {
    // `IPCTNL_MSG_CT_DELETE` of `NFNL_SUBSYS_CTNETLINK`, and `NLM_F_REQUEST`.
    const DELETE: u16 = 0x0102;
    const REQUEST: u16 = 1;
    let message =
        [&20_u32.to_ne_bytes()[..], &DELETE.to_ne_bytes(), &REQUEST.to_ne_bytes(), &[0; 12]].concat();
    let open =
        || Socket::new(Domain::from(libc::AF_NETLINK), Type::DGRAM, Some(libc::NETLINK_NETFILTER.into()));
    node.enter(open).unwrap().send(&message).unwrap();
}

/// Selects the variant of iptables, `nft` or `legacy`. The guest has no alternatives.
pub fn iptables(node: &Node, variant: &str) {
    let link = format!("ln -sf xtables-{variant}-multi /usr/sbin/$name");
    node.run(["bash", "-ec", &format!("for name in ip{{,6}}tables{{,-restore,-save}}; do {link}; done")]);
}

/// Adds the rules that dockerd has for its default bridge.
pub fn docker(node: &Node) {
    let rules = "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A DOCKER-USER -j RETURN\n-I FORWARD -i docker0 -j ACCEPT\n\
        -I FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n-I FORWARD -j DOCKER-USER\nCOMMIT\n\
        *nat\n-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE\nCOMMIT";
    node.run(["sh", "-c", &format!("echo '{rules}' | iptables-restore --noflush")]);
}

/// Enables ufw with its default rules, which open no port.
pub fn ufw(node: &Node) {
    iptables(node, "nft");
    let script = format!(
        "cd {SAMPLES}/ufw; cp -rn usr etc /; cp -rn lib /usr; cp usr/share/ufw/iptables/* /etc/ufw
        sed s/^ENABLED=no/ENABLED=yes/ usr/share/ufw/ufw.conf >/etc/ufw/ufw.conf; /lib/ufw/ufw-init start"
    );
    node.run(["sh", "-ec", &script]);
}

/// Starts firewalld with its default zone, on a bus of its own.
pub fn firewalld(node: &Node) -> [Process; 2] {
    node.run(["sh", "-ec", &format!("rm -rf /etc/firewalld; cd {SAMPLES}/firewalld; cp -rn usr etc /")]);
    let command = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", line]).env(BUS.0, BUS.1);
        command
    };
    let bus = node.spawn("dbus", command(&format!("exec dbus-daemon --session --address={}", BUS.1)));
    let succeeds = |line| node.enter(|| command(line).output()).is_ok_and(|it| it.status.success());
    until("the bus listens", || succeeds("grep @firewalld /proc/net/unix"));
    let daemon = node.spawn("firewalld", command("exec firewalld --nofork --nopid"));
    until("firewalld has its rules", || succeeds("nft list chain inet firewalld filter_IN_public"));
    until("firewalld runs", || succeeds("firewall-cmd --state"));
    [bus, daemon]
}
