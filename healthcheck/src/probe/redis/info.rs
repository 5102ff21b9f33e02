//! The replies to `INFO` and `CLUSTER INFO`, which have lines of the form `name:value`.

/// For a link that was never up, Redis 6.0 counts the seconds since 1970, which exceed this number. Later versions say -1.
const MAX_DOWNTIME: i64 = 1_000_000_000;

pub(super) struct Info(String);

impl Info {
    pub(super) fn new(reply: &[u8]) -> Self {
        Self(String::from_utf8_lossy(reply).into_owned())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    /// Whether the section `keyspace` lists a database. It omits empty ones.
    pub(super) fn has_keys(&self) -> bool {
        self.0.contains(":keys=")
    }

    /// Whether the server has not synchronised since it became a replica.
    pub(super) fn was_never_linked(&self) -> bool {
        let downtime = self.get("master_link_down_since_seconds").and_then(|text| text.parse::<i64>().ok());
        downtime.is_some_and(|seconds| !(0..MAX_DOWNTIME).contains(&seconds))
    }

    /// The number that a primary compares with `min-replicas-to-write`. Without that setting, the number of synchronised replicas.
    pub(super) fn good_replicas(&self) -> usize {
        let counted = self.get("min_slaves_good_slaves").and_then(|text| text.parse().ok());
        counted.unwrap_or_else(|| self.0.matches(",state=online").count())
    }
}
