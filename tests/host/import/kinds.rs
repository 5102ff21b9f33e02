//! One test for each kind of thing that an import could lose or change.

mod cluster;
mod keepalived;
mod ldirectord;
mod mon;
mod routes;
mod scripts;
mod timers;
mod together;
mod values;
mod vrrp;

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::{INFO, lvsd};

const NODES: [&str; 6] =
    ["--node", "lb1=203.0.113.1", "--node", "lb2=203.0.113.2", "--witness", "w=203.0.113.3"];

/// What `lvsd import` has printed. Blanks in the file are single ones.
#[derive(Debug)]
struct Import {
    file: String,
    notes: String,
    status: Option<i32>,
}

/// Imports files with these names and contents.
fn import_files(format: &str, files: &[(&str, &[u8])], options: &[&str]) -> Import {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in files {
        fs::write(directory.path().join(name), content).unwrap();
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    let output = lvsd(directory.path(), &[&["import", format], &*names, options].concat());
    let file = String::from_utf8(output.stdout).unwrap();
    let file = file.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    Import { file, notes: String::from_utf8(output.stderr).unwrap(), status: output.status.code() }
}

/// Imports a file with the name `f`.
fn import(format: &str, text: impl AsRef<[u8]>) -> Import {
    import_files(format, &[("f", text.as_ref())], &[])
}

impl Import {
    #[track_caller]
    fn has(&self, parts: &[&str]) -> &Self {
        for part in parts {
            assert!(self.file.contains(part), "no {part}:\n{}\n{}", self.file, self.notes);
        }
        self
    }

    #[track_caller]
    fn lacks(&self, part: &str) -> &Self {
        assert!(!self.file.contains(part), "{part}:\n{}\n{}", self.file, self.notes);
        self
    }

    /// There are exactly these notes. In each, `...` stands for any text. Those that need no work begin with `info: `.
    #[track_caller]
    fn notes(&self, expected: &[&str]) {
        self.lines(expected);
        for (line, pattern) in self.notes.lines().zip(expected) {
            assert_eq!(line.starts_with(INFO), pattern.starts_with(INFO), "{line}");
        }
        let needs_work = expected.iter().any(|pattern| !pattern.starts_with(INFO));
        assert_eq!(self.status, Some(if needs_work { 2 } else { 0 }), "{}", self.notes);
    }

    /// As [`Self::notes`], with the lines of the error at the end.
    #[track_caller]
    fn fails(&self, expected: &[&str]) {
        self.lines(expected);
        assert_eq!((self.status, self.file.as_str()), (Some(1), ""));
    }

    #[track_caller]
    fn lines(&self, expected: &[&str]) {
        let matches = |(line, pattern): (&str, &&str)| {
            pattern.split("...").try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
        };
        let is_same =
            self.notes.lines().count() == expected.len() && self.notes.lines().zip(expected).all(matches);
        assert!(is_same, "not {expected:#?}:\n{}\n{}", self.notes, self.file);
    }
}

#[test]
fn files_can_have_any_encoding() {
    let table = [
        ("keepalived", "virtual_server 192.0.2.1 80 {\n real_server 10.0.0.1 80 {\n }\n}\n"),
        ("ldirectord", "virtual=192.0.2.1:80\n\treal=10.0.0.1:80 masq\n"),
        ("ipvsadm", "-A -t 192.0.2.1:80\n-a -t 192.0.2.1:80 -r 10.0.0.1:80 -m\n"),
        ("mon", "hostgroup web 10.0.0.1\n\nwatch web\n service p\n  interval 1m\n  monitor fping.monitor\n"),
    ];
    for (format, text) in table {
        let plain = import(format, text).file;
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.into_bytes(), utf16, [b"# caf\xe9\n", text.as_bytes()].concat()] {
            import(format, bytes).has(&[&plain, "10.0.0.1"]).notes(&[]);
        }
    }
}

#[test]
fn what_lvsd_refuses_is_reported_at_its_source() {
    import("ldirectord", "\nvirtual=192.0.2.1:80\n\treal=10.0.0.1:80 masq\n\tvirtualhost=\"a b\"\n")
        .notes(&["f:2: [[service]]: lvsd refuses line ... of the result: \"a b\" is not a host"]);
}

#[test]
fn a_program_that_changes_the_table_is_left_out() {
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("clear");
    fs::write(&script, "#!/bin/sh\nipvsadm -C\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let script = script.display();
    let text = format!(
        "vrrp_instance a {{\ninterface eth0\nvirtual_ipaddress {{ 192.0.2.1/24 }}\n\
         notify_master \"/bin/sh {script}\"\nnotify_backup {script}\n}}"
    );
    import_files("keepalived", &[("f", text.as_bytes())], &NODES)
        .lacks("on_")
        .notes(&["f:4: ...calls ipvsadm", "f:5: ...calls ipvsadm"]);
}

#[test]
fn what_lvsd_ignores_is_reported_at_its_source() {
    let table = [
        ("keepalived", "\nvirtual_server 192.0.2.1 514 {\nops\nreal_server 10.0.0.1 514 { }\n}"),
        ("ldirectord", "\nvirtual=192.0.2.1:514\n\treal=10.0.0.1:514 masq\n\tprotocol=udp\n\tops=yes"),
        ("ipvsadm", "\n-A -u 192.0.2.1:514 -o\n-a -u 192.0.2.1:514 -r 10.0.0.1:514 -m"),
    ];
    for (format, text) in table {
        import(format, text).notes(&["f:2: [[service]]: `one_packet` is ignored...\"always\""]);
    }
}

#[test]
fn a_template_is_recognised() {
    import("keepalived", "# {{ managed }}\nvrrp_instance a {\ninterface {{ name }}\n}")
        .fails(&["f:3: ...a template", "help: import the generated file"]);
    let service = "virtual=192.0.2.1:80\n\treal=10.0.0.1:80 masq\n\treceive=";
    for value in ["{{ text }}", "<%= @text %>"] {
        import("ldirectord", format!("{service}\"{value}\"")).notes(&["f:3: ...a template"]);
    }
    import("ldirectord", format!("{service}\"{{{{.State}}}}\"")).notes(&[]);
}
