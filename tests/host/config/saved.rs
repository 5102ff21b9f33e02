//! Files as people save and type them.

use std::fs;
use std::os::unix::fs::PermissionsExt;

const SERVICE: &str =
    "[[service]]\nname = \"web\"\naddress = \"192.0.2.1\"\nport = 80\nforward = \"nat\"\nmonitor = \"tcp\"\n";

/// Runs `lvsd check` on the first file. Returns whether it is valid, and all output.
fn check(files: &[(&str, &[u8])]) -> (bool, String) {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, bytes) in files {
        let path = directory.path().join(name);
        fs::write(&path, bytes).expect("a writable file");
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("an own file");
    }
    let output = super::check(directory.path(), "f");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// The text with a byte-order mark in UTF-8 and UTF-16, and after a comment in Latin-1.
fn encodings(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [marked.into_bytes(), utf16, [b"# caf\xe9\n", text.as_bytes()].concat()]
}

#[test]
fn all_files_can_have_any_encoding() {
    let node =
        |number| format!("{{ name = \"n{number}\", links = [\"10.0.0.{number}\", \"10.1.0.{number}\"] }}");
    let cluster = format!("[cluster]\nname = \"c\"\nnodes = [{}]\n", [1, 2, 3].map(node).join(", "));
    let config = encodings(&format!("{cluster}{SERVICE}realservers = [{{ file = \"list\" }}]\n"));
    let list = encodings("192.0.2.10\n192.0.2.11\n");
    let keys = encodings("auth 1\n1 sha256 0123456789abcdef0123456789abcdef\n");
    for ((config, list), keys) in config.iter().zip(&list).zip(&keys) {
        let result = check(&[("f", config), ("list", list), ("authkeys", keys)]);
        assert_eq!(result, (true, "f: 1 service, 2 realservers\n".to_owned()));
    }
    let (is_valid, output) =
        check(&[("f", &config[0]), ("list", &list[0]), ("authkeys", b"auth 1\n1 sha256 \xff")]);
    assert!(!is_valid && output.contains("it is not UTF-8"), "{output}");
}

#[test]
fn a_wrong_list_is_an_error_and_a_missing_or_empty_list_a_warning() {
    let config = format!("{SERVICE}realservers = [{{ file = \"list\" }}]\n");
    let table: [(&str, &[u8], &str, bool); 3] = [
        (
            "list",
            b"192.0.2.10\n192.0.2.2211\n",
            "list:2: \"192.0.2.2211\" is not an address\n    help: ",
            false,
        ),
        ("list", b"# none\n", "list: the file lists no realservers", true),
        ("other", b"", "list: No such file or directory", true),
    ];
    for (name, list, message, is_warning) in table {
        let (is_valid, output) = check(&[("f", config.as_bytes()), (name, list)]);
        assert!(is_valid == is_warning && output.contains(message), "{output}");
    }
}

#[test]
fn messages_name_the_cause_of_usual_mistakes() {
    let table = [
        ("fallback = 192.0.2.30", "put text in quotes, as in \"192.0.2.30\""),
        ("source_nat = True", "help: write true"),
        ("source_nat = off", "help: write false"),
        ("scheduler = \u{201c}rr\u{201d}", "typographic quotes"),
        ("scheduler =\u{a0}\"rr\"", "no-break space"),
        ("fallback = \"web9\"", "a fallback needs an address"),
        ("lb_algo = \"rr\"", "lvsd has `scheduler` for this"),
        ("interval = \"1s\"", "it belongs to a monitor"),
        (
            "[[alert]]\nmail = \"a@example.com\"\nafter = \"3\"",
            "write after = 3 for a number of failed checks",
        ),
        ("[status]\nlisten = \"::1:8694\"", "write \"[::1]:8694\""),
        (
            "[[pool]]\nname = \"p\"\nrealservers = [\"192.0.2.220-225\"]",
            "\"192.0.2.220-225\" is not an IP address",
        ),
        ("[[pool]]\nname = \"p\"\nrealservers = [\"192.0.2.22O\"]", "\"192.0.2.22O\" is not an IP address"),
        ("min_serving = 50", "checks can never remove one; did you mean \"50%\"?"),
    ];
    for (line, message) in table {
        let config = format!("{SERVICE}realservers = [\"192.0.2.10\", \"192.0.2.11\"]\n{line}\n");
        let (is_valid, output) = check(&[("f", config.as_bytes())]);
        assert!(output.contains(message), "{line}: {output}");
        assert_eq!(is_valid, line.starts_with("min_serving"), "{output}");
    }
}

fn with_monitor(keys: &str) -> String {
    SERVICE.replace("\"tcp\"", &format!("{{ type = 'https', port = 443, {keys} }}"))
        + "realservers = ['192.0.2.10']\n"
}

#[test]
fn certificates_and_keys_can_have_any_encoding() {
    let issued = rcgen::generate_simple_self_signed(["lb".to_owned()]).unwrap();
    let config =
        with_monitor("ca = 'crt'") + "[status]\nlisten = '127.0.0.1:1'\ncertificate = 'crt'\nkey = 'key'";
    let keys = encodings(&issued.signing_key.serialize_pem());
    for (certificate, key) in encodings(&issued.cert.pem()).iter().zip(&keys) {
        let (_, output) = check(&[("f", config.as_bytes()), ("crt", certificate), ("key", key)]);
        assert_eq!(output, "f: 1 service, 1 realserver\n");

        let bundle = tempfile::NamedTempFile::new().unwrap();
        fs::write(&bundle, certificate.repeat(2)).unwrap();
        assert_eq!(healthcheck::pem::read_certificates(bundle.path()).unwrap().len(), 2);
    }
}

#[test]
fn an_unusable_part_of_a_pem_file_is_named() {
    let issued = rcgen::generate_simple_self_signed(["lb".to_owned()]).unwrap();
    let certificate = issued.cert.pem();
    let key = issued.signing_key.serialize_pem();
    let ca = with_monitor("ca = 'pem'");
    let page = with_monitor("path = '/'") + "[status]\nlisten = '127.0.0.1:1'\ncertificate = 'pem'";
    let table = [
        (&ca, format!("  {certificate}"), "pem: the certificate in line 1 is ignored"),
        (&ca, certificate.trim_end().to_owned(), "is ignored"),
        (&ca, certificate.clone() + &certificate.replace("MII", "M?I"), "certificate 2 is damaged"),
        (&ca, certificate.replace("MII", "AAA"), "cannot parse 1 of the certificates"),
        (&page, format!("  {certificate}{key}"), "pem: the certificate in line 1 is ignored"),
        (&page, key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "pem is encrypted"),
    ];
    for (config, before, message) in table {
        let pem = before + &certificate;
        let (is_valid, output) = check(&[("f", config.as_bytes()), ("pem", pem.as_bytes())]);
        assert!(is_valid && output.contains(message), "{message}: {output}");
    }
}

#[test]
fn a_secret_loses_blank_lines_but_keeps_spaces_with_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let page =
        format!("[status]\nlisten = '127.0.0.1:1'\nuser = 'a'\npassword_file = '{}'", file.path().display());
    let text = with_monitor("path = '/'") + &page;
    let table = [
        ("a b\n\n", "a b"),
        ("\r\na b\r\n \t\r\n", "a b"),
        ("a b \n", "a b "),
        ("\u{200b}a b", "\u{200b}a b"),
        (" \n", " "),
    ];
    for (content, secret) in table {
        fs::write(&file, content).unwrap();
        let config = config::Config::parse("f".as_ref(), text.as_bytes()).unwrap();
        let warns = config.warnings().iter().any(|warning| warning.message.contains("invisible"));
        assert_eq!(warns, secret != "a b", "{content:?}");
        assert_eq!(config.status.unwrap().credentials.unwrap().password.expose(), secret);
    }
}

#[test]
fn an_unusable_realserver_is_reported_at_its_line_of_the_list() {
    let vip = "[[vip]]\nname = 'v'\naddresses = ['192.0.2.1/24']\ninterface = 'eth0'";
    let config = format!("{SERVICE}realservers = ['192.0.2.9', {{ file = 'list' }}]\n{vip}");
    for line in ["192.0.2.11:0", "0.0.0.0", "192.0.2.10:80", "192.0.2.9", "192.0.2.1"] {
        let list = format!("# web\n192.0.2.10\n{line}\n");
        let (is_valid, output) = check(&[("f", config.as_bytes()), ("list", list.as_bytes())]);
        assert!(!is_valid && output.contains("/list:3: "), "{output}");
    }
}

#[test]
fn a_name_that_looks_like_an_option_is_a_warning() {
    let config = SERVICE.replace("web", "-x") + "realservers = [{ name = '-y', address = '192.0.2.10' }]";
    let (is_valid, output) = check(&[("f", config.as_bytes())]);
    assert!(is_valid && output.matches("write `--` before it").count() == 2, "{output}");
}

#[test]
fn rules_for_ipvsadm_can_have_a_byte_order_mark() {
    let file = tempfile::NamedTempFile::new().unwrap();
    // The invalid second line keeps the command from reaching the kernel.
    let rules = "-A -t 192.0.2.1:80\n--invalid\n";
    let errors = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        crate::lvsd_command().args(["ipvs", "-R"]).stdin(file.reopen().unwrap()).output().unwrap().stderr
    };
    for marked in encodings(rules).iter().take(2) {
        assert_eq!(errors(marked), errors(rules.as_bytes()));
    }
}

#[test]
fn a_key_without_line_breaks_is_not_quoted() {
    let issued = rcgen::generate_simple_self_signed(["lb".to_owned()]).unwrap();
    let key = issued.signing_key.serialize_pem().replace('\n', " ");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, issued.cert.pem() + &key).unwrap();
    let files = config::CertificateFiles { certificate: file.path().into(), key: file.path().into() };
    let expected = format!("{} is damaged; copy the file again, with its line breaks", file.path().display());
    assert_eq!(files.read().unwrap_err().to_string(), expected);
}
