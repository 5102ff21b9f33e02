use std::io;
use std::path::Path;
use std::time::Duration;

use config::Name;
use jiff::Timestamp;

use super::{Downtime, LOG_HEADER};

fn downtime(summary: &str) -> Downtime {
    Downtime {
        end: Timestamp::from_second(1_000_090).unwrap(),
        group: Name::new("web").unwrap(),
        service: Name::new("http").unwrap(),
        start: Timestamp::from_second(1_000_000).unwrap(),
        duration: Duration::from_millis(90_400),
        interval: Duration::from_secs(6),
        summary: summary.to_owned(),
    }
}

#[test]
fn a_log_has_one_header() {
    let directory = tempfile::tempdir().unwrap();
    let log = directory.path().join("dtlog");
    for summary in ["web1 web2", "web1"] {
        downtime(summary).append_to(&log).unwrap();
    }
    let lines = "1000090 web http 1000000 90 6 web1 web2\n1000090 web http 1000000 90 6 web1\n";
    assert_eq!(std::fs::read_to_string(&log).unwrap(), format!("{LOG_HEADER}{lines}"));
}

#[test]
fn a_missing_directory_is_an_error() {
    let error = downtime("web1").append_to(Path::new("/proc/nowhere/dtlog")).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::NotFound);
}
