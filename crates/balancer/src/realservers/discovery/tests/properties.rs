//! Random lists of realservers.

use std::net::{IpAddr, SocketAddr};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_list_is_read_completely_or_its_wrong_line_is_named(
        entries in vec((any::<IpAddr>(), any::<Option<u16>>(), "[ \t]{0,2}(#.{0,9})?\r?"), 1..9),
        wrong in "[0-9.:\\[\\]]{0,9}[g-z].{0,99}",
        at: Index,
    ) {
        let line = |(address, port, rest): &(IpAddr, Option<u16>, String)| {
            port.map_or_else(|| address.to_string(), |port| SocketAddr::new(*address, port).to_string()) + rest
        };
        let mut lines: Vec<String> = entries.iter().map(line).collect();
        let servers = entries.iter().map(|(address, port, _)| Server::new(*address, *port));
        prop_assert_eq!(parse(&lines.join("\n")), Ok(servers.collect()));

        let at = at.index(lines.len());
        lines[at] = wrong;
        let error = parse(&lines.join("\n")).unwrap_err();
        let start = format!("line {} ", at + 1);
        prop_assert!(error.starts_with(&start) && !error.contains(char::is_control), "{}", error);
    }
}
