//! Other programs. Each is a mock with the name, the files and the answers of the real one.

use std::fs;
use std::path::Path;

use harness::network::Process;
use harness::realserver::Forward;
use harness::wait::until;
use nix::sys::signal::Signal;

use super::{Healthy, Shell};

impl Shell {
    /// Starts a process with this name.
    pub(super) fn start(&self, name: &str) -> Process {
        self.install(
            name,
            &format!("echo $$ > $HOME/{name}.pid; mkfifo $HOME/{name}; read -r _ < $HOME/{name}"),
        );
        let process = self.node.spawn(name, self.command(&format!("exec {name}")));
        until("it runs", || self.node.directory().join(name).exists());
        process
    }

    /// Writes the file that a manager has about eth0.
    fn write_link(&self, directory: &str, text: &str) -> String {
        let index = self.node.enter(|| nix::net::if_::if_nametoindex("eth0")).unwrap();
        let file = format!("{directory}/{index}");
        fs::create_dir_all(directory).unwrap();
        fs::write(&file, text).unwrap();
        file
    }
}

#[test]
fn other_load_balancers() {
    let healthy = Healthy::new(Forward::Dr);
    let Healthy { shell, topology, .. } = &healthy;
    shell.install("systemctl", "[ \"$1 $2\" = 'disable --now' ] && kill $(cat $HOME/$3.pid)");
    for name in ["keepalived", "ldirectord"] {
        let _process = shell.start(name);
        shell.cures("other_balancer");
    }
    let _elsewhere = Shell::new(&topology.router).start("keepalived");
    let _process = shell.start("kube-proxy");
    shell.finds(&[]);
    topology.director.run(["ip", "link", "add", "kube-ipvs0", "type", "dummy"]);
    shell.install("kubectl", "ip link delete kube-ipvs0");
    shell.cures("other_balancer");
}

#[test]
fn network_managers() {
    let healthy = Healthy::new(Forward::Dr);
    let Healthy { shell, topology, .. } = &healthy;
    let network = topology.director.directory().join("doctor-test.network");
    fs::write(&network, "[Match]\nName=eth0\n").unwrap();
    let link = shell.write_link("/run/systemd/netif/links", &format!("NETWORK_FILE={}\n", network.display()));
    let _networkd = shell.start("systemd-networkd");
    shell.install("networkctl", "[ $1 = reload ]");
    shell.cures("networkd_removes_vips");
    fs::remove_dir_all(Path::new("/etc/systemd/network/doctor-test.network.d")).unwrap();
    fs::remove_file(link).unwrap();

    let device = shell.write_link("/run/NetworkManager/devices", "[device]\nmanaged=true\n");
    let _manager = shell.start("NetworkManager");
    shell.finds(&[]);
    topology.director.run(["ip", "address", "delete", "192.168.71.205/24", "dev", "eth0"]);
    until("the VIP is restored", || topology.director.has_address("eth0", "192.168.71.205"));
    shell.install("nmcli", &format!("[ \"$*\" = 'device set eth0 managed no' ] && rm {device}"));
    shell.cures("network_manager_removes_vips");
}

#[test]
fn firewalls() {
    let mut healthy = Healthy::new(Forward::Nat);
    let Healthy { shell, director, .. } = &mut healthy;
    // The programs are asked only if the daemon cannot trace packets.
    shell.install("nft", "echo No such file or directory >&2; exit 1");
    director.set_env("PATH", &shell.programs);
    director.stop(Signal::SIGKILL);
    director.start_again();
    assert!(shell.diagnosis().skipped.concat().contains("only in part: nft: No such file"));
    shell.install(
        "firewall-cmd",
        "case $* in
        --get-active-zones) printf 'public\\n  interfaces: eth0\\n';;
        --get-zone-of-interface=eth0) echo public;;
        '--zone=public --list-all')
            printf 'public (active)\\n  target: default\\n  services: ssh\\n  ports: 70-90/udp %s\\n  source-ports: \\n' $(cat $HOME/ports);;
        --info-service=ssh) printf 'ssh\\n  ports: 22/tcp\\n';;
        *--zone=public\\ --add-port=*) for last; do echo ${last#*=} > $HOME/ports; done;;
        *) exit 2
        esac",
    );
    let _firewalld = shell.start("firewalld");
    shell.cures("firewalld_blocks_port");

    shell.install(
        "iptables",
        "[ $1 = -S ] || exec echo -A $2 $3 $4 $5 $6 > $HOME/rules
        printf -- '-P FORWARD DROP\\n-A FORWARD -i docker0 -o docker0 -j ACCEPT\\n'; cat $HOME/rules || true",
    );
    let _docker = shell.start("dockerd");
    shell.cures("docker_drops_forwarding");
}
