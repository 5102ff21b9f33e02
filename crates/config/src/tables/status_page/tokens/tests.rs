use std::os::unix::fs::PermissionsExt;

use tempfile::NamedTempFile;

use super::*;
use crate::{Config, reduce_for_witness};

const SECRET: &str = "MARKER#789abcdef0123456789abcdef";

fn file(content: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, content).unwrap();
    file
}

#[test]
fn files_of_all_editors_are_read() {
    let text = format!("# tokens\n\n ci\tmaintain  {SECRET} a b # c\nci read {SECRET}2");
    let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [text.replace('\n', "\r").into(), text.into(), windows.into(), utf16] {
        let tokens = read_tokens(file(content).path()).unwrap();
        let found: Vec<_> = tokens
            .iter()
            .map(|it| (&*it.name, it.role.clone(), it.digest == TokenDigest::of(SECRET)))
            .collect();
        assert_eq!(
            found,
            [("ci", TokenRole::Maintain(vec!["a".into(), "b".into()]), true), ("ci", TokenRole::Read, false)]
        );
    }
    assert!(read_tokens(file("").path()).unwrap().is_empty());
}

#[test]
fn faults_have_a_line_and_quote_nothing() {
    let table = [
        ("$", "fewer than three words"),
        ("$ read $", "not a name"),
        ("a $ read", "not a role"),
        ("a read MARKER", "fewer than 32"),
        ("a read \"$\"", "quotes"),
        ("a read $\u{e9}", "ASCII"),
        ("a operate $ http", "words after"),
        ("a operate $1", "line 1 has the same secret"),
        ("a maintain $ http $", "word 5 is not a service"),
    ];
    for (line, cause) in table {
        let file = file(format!("first read $1\n{line}").replace('$', SECRET));
        let text = warning(file.path(), |name| name == "http").unwrap().to_string();
        assert!(text.contains(":2: ") && text.contains(cause) && !text.contains("MARKER"), "{text}");
    }
}

#[test]
fn the_file_must_be_private() {
    let file = file("");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    assert!(read_tokens(file.path()).is_err_and(|it| it.help.contains("chmod 600")));
}

#[test]
fn root_refuses_the_file_of_another_user() {
    let file = file("");
    if geteuid().is_root() {
        std::os::unix::fs::chown(&file, Some(1000), None).unwrap();
    }
    assert!(read_as(0, file.path()).is_err_and(|it| it.help.contains("chown root")));
}

#[test]
fn only_a_load_reads_the_files_of_the_page() {
    let tokens = file("damaged");
    let certificate = file("");
    let text = format!(
        "[status]\nlisten = '127.0.0.1:1'\ntoken_file = '{}'\ncertificate = '{}'\n\
         [[vip]]\nname = 'a'\naddresses = ['192.0.2.5/24']\ninterface = 'eth0'",
        tokens.path().display(),
        certificate.path().display()
    );
    let load = || Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
    let config = load();
    let expected = load().warnings();
    drop((tokens, certificate));
    assert_eq!(config.warnings(), expected);
    assert_eq!(config.with_discovered(&config.discovered).unwrap().warnings(), expected);
    assert_eq!(load().warnings().iter().filter(|it| !expected.contains(it)).count(), 2);
}

#[test]
fn tokens_need_https_or_loopback_and_stay_on_directors() {
    let table = [
        ("'127.0.0.1:1'", true),
        ("'[::1]:1'", true),
        ("'0.0.0.0:1'\ncertificate = 'c'", true),
        ("'0.0.0.0:1'", false),
        ("'192.0.2.1:1'", false),
    ];
    for (listen, is_valid) in table {
        let vip = "[[vip]]\nname = 'a'\naddresses = ['192.0.2.5/24']\ninterface = 'eth0'";
        let text = format!("[status]\ntoken_file = 'absent'\nlisten = {listen}\n{vip}");
        match Config::parse(Path::new("lvsd.toml"), text.as_bytes()) {
            Ok(config) => {
                assert!(is_valid && config.warnings().iter().any(|it| it.message.contains("no token works")))
            }
            Err(report) => assert!(!is_valid && report.to_string().contains("needs HTTPS"), "{report}"),
        }
        assert!(!decode(&reduce_for_witness(text.as_bytes()).unwrap()).contains("token_file"));
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn properties_no_secret_becomes_a_name_or_a_message(text in "((a|read|maintain|operate|#|\\$|\\PC)[ \t\n]){0,8}") {
        let public = match read_tokens(file(text.replace('$', SECRET)).path()) {
            Ok(tokens) => tokens.into_iter().map(|it| it.name).collect(),
            Err(fault) => fault.to_string(),
        };
        assert!(!public.contains("MARKER"));
    }
}
