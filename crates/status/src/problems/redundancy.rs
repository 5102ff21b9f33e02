//! Makes lost redundancy a problem after the `redundancy_timeout` of a VIP.

use std::time::Duration;

use config::{Config, Name};
use support::object::Object;

use super::{Kind, ProblemList};
use crate::redundancy::{LostRedundancy, return_command};
use crate::{Health, Status, Topic};

/// The `redundancy_timeout` of each VIP that has one.
pub fn timeouts(config: &Config) -> impl Iterator<Item = (&Name, Duration)> {
    let owned = config.vips.iter().filter_map(|vip| Some((&vip.name, vip.redundancy_timeout?)));
    let routed = config.routed_vips.iter().filter_map(|vip| Some((&vip.name, vip.redundancy_timeout?)));
    owned.chain(routed)
}

impl ProblemList<'_> {
    /// Adds at most one problem, since all VIPs have the same remedy.
    pub fn redundancy<'n>(&mut self, status: &Status, timeouts: impl Iterator<Item = (&'n Name, Duration)>) {
        let Some(loss) = LostRedundancy::of(status) else { return };
        let mut overdue_starts = Vec::new();
        for (vip, timeout) in timeouts.filter(|(vip, _)| loss.affects(vip.as_str())) {
            let since = self.record_start(Kind::Redundancy, &Object::Vip(vip.to_string()));
            // The age is negative if the clock was set back.
            let age = Duration::try_from(self.now.duration_since(since)).unwrap_or_default();
            if age >= timeout {
                overdue_starts.push(since);
            }
        }

        if let Some(since) = overdue_starts.into_iter().min()
            && let Some(node) = loss.forgotten_node()
        {
            let what = format!("redundancy is lost: {}", loss.describe());
            let object = Object::Node(node.name.clone());
            self.add(Topic::Redundancy, Health::Degraded, object, what, return_command(node), since);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;
    use crate::cluster::NodeState;
    use crate::problems::ProblemStarts;
    use crate::sample::{Scenario, before};

    #[test]
    fn only_an_uninterrupted_loss_becomes_a_problem() {
        let healthy = Scenario::Healthy.status();
        let mut stopped = Scenario::DirectorDead.status();
        stopped.cluster.as_mut().unwrap().nodes[0].state = NodeState::Left;
        let vip = Name::new("public").unwrap();
        let mut starts = ProblemStarts::default();
        let mut problems = |status: &Status, seconds_ago| {
            let mut list = ProblemList::new(&starts, before(seconds_ago));
            list.redundancy(status, iter::once((&vip, Duration::from_secs(60))));
            let ProblemList { problems, starts: next_starts, .. } = list;
            starts = next_starts;
            problems
        };

        assert_eq!(problems(&stopped, 200), []);
        assert_eq!(problems(&healthy, 150), []);
        assert_eq!(problems(&stopped, 100), []);
        assert_eq!(problems(&stopped, 41), []);
        let overdue = problems(&stopped, 40);
        assert_eq!(overdue.len(), 1);
        assert_eq!(overdue[0].since, before(100));
        assert_eq!(overdue[0].command, "ssh lb1 systemctl start lvsd");
        assert_eq!(problems(&healthy, 30), []);
    }
}
