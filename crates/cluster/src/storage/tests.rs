mod properties;

use std::path::PathBuf;
use std::time::Duration;

use failover::NodeId;
use failover::cib::Cib;
use fixtures::releases::state_directories;

use super::*;

fn node(name: &str) -> Identity {
    Identity { cluster: "web".into(), node: name.into() }
}

fn hard_state() -> HardState {
    HardState { term: Term(7), vote: NodeId::new(2), lease: Duration::from_secs(1) }
}

fn document(term: u64, version: &str) -> Document {
    let cib = Cib { version: version.parse().unwrap(), ..Cib::default() };
    Document::write(&cib).unwrap().with_term(Term(term))
}

fn documents(directory: &Path, name: &str) -> (StoredDocuments, Vec<String>) {
    let mut rejected = Vec::new();
    (read_documents(directory, &node(name), &mut rejected).unwrap(), rejected)
}

fn writer(path: PathBuf) -> Writer<u32> {
    let write = move |number: &u32| fs::write(&path, number.to_string());
    Writer::start("writer", &Waker::new().unwrap(), || write).unwrap()
}

#[test]
fn a_write_error_is_reported_once_and_the_write_retried() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("missing");
    let mut writer = writer(missing.join("file"));
    writer.write(7);
    writer.written.blocking_recv().unwrap().unwrap_err();
    fs::create_dir(&missing).unwrap();
    assert_eq!(writer.written.blocking_recv().unwrap().unwrap(), 7);
}

#[test]
fn the_latest_value_is_written_and_reported() {
    let directory = tempfile::tempdir().unwrap();
    let mut writer = writer(directory.path().join("file"));
    (1..=20).for_each(|number| writer.write(number));
    let written = std::iter::repeat_with(|| writer.written.blocking_recv().unwrap().unwrap());
    assert!(written.take(20).any(|number| number == 20));
    assert_eq!(fs::read_to_string(directory.path().join("file")).unwrap(), "20");
}

fn read_hard_state(path: &Path, name: &str) -> Option<HardState> {
    HardStateFile::open(path.to_owned(), node(name)).1
}

#[test]
fn only_the_same_node_reads_its_hard_state() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("vote.json");
    let (mut file, nothing) = HardStateFile::open(path.clone(), node("a"));
    assert_eq!(nothing, None);
    for term in 1..6 {
        let state = HardState { term: Term(term), ..hard_state() };
        file.write(state).unwrap();
        assert_eq!(read_hard_state(&path, "a"), Some(state));
        assert_eq!(read_hard_state(&path, "b"), None);
    }
}

#[test]
fn a_damaged_slot_of_the_hard_state_loses_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("vote.json");
    let (mut file, _) = HardStateFile::open(path.clone(), node("a"));
    let later = HardState { term: Term(8), ..hard_state() };
    file.write(hard_state()).unwrap();
    file.write(later).unwrap();
    let whole = fs::read(&path).unwrap();
    let length = whole[4096..].iter().rposition(|byte| *byte != b' ').unwrap();
    for at in (0..length).chain(4096..4096 + length) {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        fs::write(&path, &damaged).unwrap();
        assert_eq!(read_hard_state(&path, "a"), Some(later), "byte {at}");
    }
    for length in [0, 1, 100, 4095, 4096, 5000] {
        fs::write(&path, &whole[..length]).unwrap();
        let (mut file, found) = HardStateFile::open(path.clone(), node("a"));
        assert_eq!(found.is_some(), length >= 4095, "{length} bytes");
        file.write(later).unwrap();
        assert_eq!(read_hard_state(&path, "a"), Some(later), "after {length} bytes");
    }
}

#[test]
fn the_votes_and_documents_of_all_releases_are_read() {
    for directory in state_directories() {
        let (stored, rejected) = documents(directory.path(), "litsha21");
        assert!(stored.accepted.is_some() && stored.committed.is_some(), "{rejected:?}");
        assert!(read_hard_state(&directory.path().join(HARD_STATE), "litsha21").is_some());
        // Each override of a realserver has one action.
        let actions =
            fs::read_to_string(directory.path().join(COMMITTED)).unwrap().matches("action = ").count();
        let overrides = balancer::realservers::overrides::document::read(stored.committed.unwrap().cib());
        assert_eq!(overrides.iter().count(), actions);
    }
}

#[test]
fn the_hard_state_of_a_later_release_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("vote.json");
    let json = r#"{"cluster":"web","node":"a","more":[1],"term":7,"vote":2,"lease":{"secs":1,"nanos":0}}"#;
    let json = json.to_owned() + "\n";
    fs::write(&path, format!("{}\n{json}", sha256(&json))).unwrap();
    assert_eq!(read_hard_state(&path, "a"), Some(hard_state()));
}

#[test]
fn only_the_same_node_reads_its_documents() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    assert_eq!(documents(path, "a"), (StoredDocuments::default(), vec![]), "there are no documents");
    let stored =
        StoredDocuments { accepted: Some(document(7, "0.3.1")), committed: Some(document(6, "0.3.0")) };
    write_document(&path.join(ACCEPTED), &node("a"), stored.accepted.as_ref().unwrap()).unwrap();
    write_document(&path.join(COMMITTED), &node("a"), stored.committed.as_ref().unwrap()).unwrap();
    assert_eq!(documents(path, "a"), (stored, vec![]));
    let (stored, rejected) = documents(path, "b");
    assert_eq!(stored, StoredDocuments::default());
    assert!(rejected.iter().all(|it| it.contains("it belongs to node a of cluster web")), "{rejected:?}");
    assert_eq!(rejected.len(), 2);
    assert!(path.join("cib-accepted.toml.refused").exists());
    assert_eq!(
        documents(path, "a"),
        (StoredDocuments::default(), vec![]),
        "both files must have been renamed"
    );
}

#[test]
fn a_damaged_document_is_put_aside() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cib-accepted.toml");
    write_document(&path, &node("a"), &document(7, "0.3.1")).unwrap();
    let whole = fs::read(&path).unwrap();
    let is_rejected = |content: &[u8]| {
        fs::write(&path, content).unwrap();
        let (stored, rejected) = documents(directory.path(), "a");
        assert_eq!((stored, rejected.len()), (StoredDocuments::default(), 1));
        assert!(rejected[0].contains("cib-accepted.toml is unusable, because it is damaged"), "{rejected:?}");
    };
    (0..whole.len()).for_each(|length| is_rejected(&whole[..length]));
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        is_rejected(&damaged);
    }
    is_rejected(&vec![b'#'; 70_000][..69_000]);
}

#[test]
fn an_accepted_document_older_than_the_committed_is_put_aside() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    write_document(&path.join(ACCEPTED), &node("a"), &document(6, "0.3.1")).unwrap();
    write_document(&path.join(COMMITTED), &node("a"), &document(7, "0.3.0")).unwrap();
    let (stored, rejected) = documents(path, "a");
    assert_eq!(stored, StoredDocuments { accepted: None, committed: Some(document(7, "0.3.0")) });
    assert!(rejected[0].contains("a newer document was committed"), "{rejected:?}");
}
