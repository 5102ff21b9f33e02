//! The intervals between the heartbeats of the first director, as the third one receives them.

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use harness::network::{Node, Process};
use harness::wait::until;

use crate::cluster::Cluster;

pub(crate) struct Heartbeats {
    receiver: Node,
    _tcpdump: Process,
}

impl Heartbeats {
    /// Starts to capture heartbeats.
    pub(crate) fn capture(cluster: &Cluster) -> Self {
        let receiver = cluster.directors[2].clone();
        let mut command = Command::new("tcpdump");
        command.args(["-i", "eth1", "-n", "-tt", "-l", "--immediate-mode"]);
        command.arg("src 192.168.68.201 and udp dst port 694");
        let heartbeats = Self { _tcpdump: receiver.spawn("tcpdump", command), receiver };
        until("tcpdump captures heartbeats", || heartbeats.times().len() > 1);
        heartbeats
    }

    /// Returns the longest interval that overlaps with a period.
    pub(crate) fn longest_interval(&self, begin: SystemTime, end: SystemTime) -> Duration {
        let [begin, end] = [begin, end].map(|time| time.duration_since(UNIX_EPOCH).expect("a current time"));
        until("the next heartbeat is captured", || self.times().last().is_some_and(|last| *last > end));
        let times = self.times();
        let pairs = times.windows(2).filter(|pair| pair[1] > begin && pair[0] < end);
        pairs.map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default()
    }

    /// The times since 1970. Other lines of tcpdump do not begin with a number.
    fn times(&self) -> Vec<Duration> {
        let text = fs::read_to_string(self.receiver.log("tcpdump")).unwrap_or_default();
        let time = |line: &str| line.split_once(" IP ")?.0.parse().ok().map(Duration::from_secs_f64);
        text.lines().filter_map(time).collect()
    }
}
