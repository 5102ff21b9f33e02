//! Machines that form a cluster by `lvsd cluster`, in the network of three directors.

use std::fs;

use lvsd::status::Status;
use serde_json::Value;

use crate::director::Director;
use crate::network::Node;
use crate::three_directors::{ThreeDirectors, VIP};

/// A director without a cluster, with two realservers.
pub const ALONE: &str = "\
[[vip]]
name = 'web'
addresses = ['192.168.71.205/24']
interface = 'eth0'

[[service]]
name = 'http'
vip = 'web'
port = 80
scheduler = 'rr'
forward = 'nat'
realservers = ['192.168.71.220', '192.168.71.221']
monitor = { type = 'tcp', interval = '2s', timeout = '1s' }
";

pub struct Machine {
    pub name: String,
    pub node: Node,
    pub lvsd: Director,
}

impl Machine {
    /// A machine that has only the program. Number 1 is `lb1`, with 192.168.71.31 and 192.168.68.211.
    pub fn new(network: &ThreeDirectors, number: usize) -> Self {
        let name = format!("lb{number}");
        let node = network.add_machine(&name, 10 + number);
        let lvsd = Director::new(&node, "");
        fs::remove_file(lvsd.config()).expect("a file");
        Self { name, node, lvsd }
    }

    pub fn start(&mut self) {
        self.lvsd.start_with(&["--node", &self.name]);
    }

    /// Runs `lvsd cluster join` with `ADDRESS TOKEN` and options. The command must end with this exit status.
    #[track_caller]
    pub fn try_join(&self, status: i32, arguments: &str) -> String {
        self.lvsd.join_as(&self.name, status, arguments)
    }

    /// Joins with a new token of `member`, and starts the daemon. `role` is empty or ` --witness`.
    #[track_caller]
    pub fn join(&mut self, member: &Director, role: &str) {
        self.try_join(0, &(member.token(role) + role));
        self.start();
    }

    pub fn has_vip(&self) -> bool {
        self.node.has_address("eth0", VIP)
    }

    pub fn status(&self) -> Status {
        let (_, text) = self.lvsd.request("GET", "/v1/status").expect("lvsd answers");
        serde_json::from_str(&text).expect(&text)
    }
}

impl Director {
    #[track_caller]
    pub fn join_as(&self, name: &str, status: i32, arguments: &str) -> String {
        self.expect_exit(status, &self.join_command(name, arguments))
    }

    pub fn join_command(&self, name: &str, arguments: &str) -> String {
        format!("--node {name} cluster join {arguments} --no-start -c {}", self.config().display())
    }

    /// Returns `ADDRESS TOKEN`. `role` is empty or ` --witness`.
    #[track_caller]
    pub fn token(&self, role: &str) -> String {
        let text = self.expect_exit(0, &format!("cluster token --json{role}"));
        let answer: Value = serde_json::from_str(&text).expect(&text);
        ["address", "token"].map(|key| answer[key].as_str().expect(&text)).join(" ")
    }
}
