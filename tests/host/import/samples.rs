//! The sample configurations in Debian's packages. `scripts/test` extracts them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

use super::lvsd;

fn files(directory: &str, is_sample: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/samples").join(directory);
    let entries = fs::read_dir(directory).expect("scripts/test has extracted the samples");
    let files = entries.map(|entry| entry.unwrap().path());
    files.filter(|file| is_sample(&file.file_name().unwrap().to_string_lossy())).collect()
}

fn read(file: &Path) -> String {
    let mut bytes = fs::read(file).unwrap();
    if file.extension().is_some_and(|extension| extension == "gz") {
        bytes.clear();
        GzDecoder::new(File::open(file).unwrap()).read_to_end(&mut bytes).unwrap();
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Options with an address for each host in the groups of a `mon.cf`.
fn host_options(text: &str) -> Vec<String> {
    let groups = text.lines().filter_map(|line| line.strip_prefix("hostgroup"));
    let hosts: BTreeSet<&str> = groups.flat_map(|group| group.split_whitespace().skip(1)).collect();
    let option =
        |(number, host): (usize, &str)| ["--host".to_owned(), format!("{host}=192.0.2.{}", number + 1)];
    hosts.into_iter().enumerate().flat_map(option).collect()
}

#[test]
#[ignore = "needs the samples that scripts/test extracts"]
fn all_samples_can_be_imported() {
    let keepalived =
        files("keepalived/usr/share/doc/keepalived/samples", |name| name.contains("keepalived.conf"));
    let ldirectord = files("ldirectord/usr/share/doc/ldirectord/examples", |name| name == "ldirectord.cf");
    let mon =
        files("mon/usr/share/doc/mon/examples", |name| ["very-simple.cf", "example.cf.gz"].contains(&name));
    assert!(keepalived.len() >= 20 && ldirectord.len() == 1 && mon.len() == 2);
    let samples = [("keepalived", keepalived), ("ldirectord", ldirectord), ("mon", mon)];
    for (format, sample) in
        samples.iter().flat_map(|(format, files)| files.iter().map(move |file| (*format, file)))
    {
        let directory = tempfile::tempdir().unwrap();
        let text = read(sample);
        // Files that it includes are next to it.
        let source = if sample.extension().is_some_and(|extension| extension == "gz") {
            let source = directory.path().join("source");
            fs::write(&source, &text).unwrap();
            source
        } else {
            sample.clone()
        };
        let hosts = if format == "mon" { host_options(&text) } else { Vec::new() };
        let mut arguments = vec!["import", format, source.to_str().unwrap()];
        if format == "keepalived" {
            arguments.extend(["--node", "director=192.0.2.1"]);
        }
        arguments.extend(hosts.iter().map(String::as_str));
        let output = lvsd(directory.path(), &arguments);
        let notes = String::from_utf8_lossy(&output.stderr);
        assert!(matches!(output.status.code(), Some(0 | 2)), "{}: {notes}", sample.display());
        fs::write(directory.path().join("lvsd.toml"), &output.stdout).unwrap();
        let checked = lvsd(directory.path(), &["check", "lvsd.toml"]);
        let report = String::from_utf8_lossy(&checked.stderr);
        assert!(checked.status.success(), "{}: {report}", sample.display());
        println!("{}: {notes}", sample.display());
    }
}
