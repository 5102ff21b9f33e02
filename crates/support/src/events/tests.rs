use super::*;

/// The kinds and the levels of each row in the reference's table.
fn documented() -> BTreeMap<String, String> {
    let reference = include_str!("../../../../docs/reference/events.md");
    let (_, kinds) = reference.split_once("\n## Kinds\n").unwrap();
    let rows = kinds.lines().filter(|line| line.starts_with("| [`"));
    rows.flat_map(|row| {
        let cells: Vec<&str> = row.split('|').collect();
        let kinds = cells[1].split('`').skip(1).step_by(2).map(ToOwned::to_owned);
        let levels = cells[2].split(',').map(|level| level.trim().to_uppercase());
        kinds.zip(levels.cycle()).collect::<Vec<_>>()
    })
    .collect()
}

#[test]
fn log_levels_match_the_reference() {
    let levels = Kind::VARIANTS.iter().map(|kind| (kind.to_string(), kind.level().to_string()));
    assert_eq!(documented(), levels.collect());
}

#[test]
fn totals_include_discarded_events() {
    let events = Events::default();
    for number in 0..CAPACITY + 5 {
        events.record(Kind::Applied, "file", number.to_string(), "reload");
    }
    assert_eq!(events.since(0).len(), CAPACITY);
    let totals = events.totals();
    assert_eq!(totals.get(&Kind::Applied), Some(&1005));
    assert_eq!(totals.keys().copied().collect::<Vec<_>>(), Kind::VARIANTS);
    assert_eq!(totals.values().sum::<u64>(), 1005);
    let latest: Vec<String> = events.latest(2).into_iter().map(|event| event.what).collect();
    assert_eq!(latest, ["1004", "1003"]);
}
