use super::*;
use crate::events::Kind;

fn start(path: &Path) -> EventFile {
    let mut file = EventFile::new(path.to_owned(), Events::default());
    file.load().unwrap();
    file
}

fn record(file: &mut EventFile, what: &str) -> io::Result<()> {
    file.events.record(Kind::NodeDead, "node a", what, "cluster");
    file.save()
}

/// Oldest first.
fn texts(file: &EventFile) -> Vec<String> {
    file.events.latest_of_all_starts().into_iter().rev().map(|event| event.what).collect()
}

#[test]
fn restored_events_are_no_news_for_alerts_metrics_and_scripts() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events");
    record(&mut start(&path), "two\nlines").unwrap();

    let mut file = start(&path);
    assert!(file.events.since(0).is_empty());
    assert_eq!(file.events.totals()[&Kind::NodeDead], 0);
    record(&mut file, "next").unwrap();
    assert_eq!(file.events.last_id(), 1);
    assert_eq!(texts(&start(&path)), ["two\nlines", "next"]);
}

#[test]
fn an_unreadable_line_costs_no_other_event() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events");
    record(&mut start(&path), "old").unwrap();
    let line = fs::read_to_string(&path).unwrap();
    let table = [
        ("torn", format!("{line}{}", &line[..30]), false),
        ("later kind", line.replace("node_dead", "node_melted") + &line, false),
        ("later field", line.replace('{', "{\"colour\":1,"), false),
        ("damaged", format!("\0\0\n{line}"), true),
        ("too large", format!("{}\n{line}", "x".repeat(3 * MAX_REWRITTEN_BYTES)), true),
    ];
    for (name, content, is_reported) in table {
        fs::write(&path, content).unwrap();
        let mut file = EventFile::new(path.clone(), Events::default());
        assert_eq!(file.load().is_err(), is_reported, "{name}");
        record(&mut file, "new").unwrap();
        assert_eq!(texts(&start(&path)), ["old", "new"], "{name}");
    }
}

#[test]
fn a_failed_write_is_made_up_for() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events");
    let mut file = start(&path);
    record(&mut file, "before").unwrap();
    fs::remove_dir_all(&directory).unwrap();
    record(&mut file, "meanwhile").unwrap_err();
    fs::create_dir(&directory).unwrap();
    file.save().unwrap();
    assert_eq!(texts(&start(&path)), ["before", "meanwhile"]);
}

#[test]
fn a_storm_and_a_huge_event_stay_within_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events");
    let mut file = start(&path);
    for number in 1..=10_000 {
        file.events.record(Kind::NodeDead, "node a", number.to_string(), "cluster");
        if number % 500 == 0 {
            file.save().unwrap();
            assert!(fs::metadata(&path).unwrap().len() <= MAX_BYTES);
        }
    }
    let mut file = start(&path);
    record(&mut file, &"\u{e4}".repeat(MAX_REWRITTEN_BYTES)).unwrap();
    assert_eq!(texts(&file).len(), CAPACITY);

    let mut restored = texts(&start(&path));
    assert_eq!(restored.pop().unwrap().chars().count(), MAX_TEXT_CHARS + 1);
    assert_eq!(restored, (9002..=10_000).map(|number| number.to_string()).collect::<Vec<_>>());
}
