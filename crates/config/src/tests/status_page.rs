//! `[status]`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::Config;

/// Returns the warnings about a `[status]` with these keys.
fn warnings(directory: &Path, keys: &str) -> Vec<String> {
    let vip = "[[vip]]\nname = 'a'\naddresses = ['192.0.2.5/24']\ninterface = 'eth0'";
    let text = format!("[status]\n{keys}\n{vip}");
    let config = Config::parse(&directory.join("lvsd.toml"), text.as_bytes()).unwrap();
    let warnings = config.warnings().into_iter().map(|warning| warning.to_string());
    warnings.filter_map(|warning| warning.strip_prefix("status: ").map(ToOwned::to_owned)).collect()
}

#[test]
fn unusable_certificates_and_readable_secrets_cause_warnings() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &str, mode: u32| {
        let path = directory.path().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    };
    let new = || rcgen::generate_simple_self_signed(["lb.example.com".to_owned()]).unwrap();
    let first = new();
    let second = new();
    let key = first.signing_key.serialize_pem();
    write("status.crt", &first.cert.pem(), 0o644);
    write("status.key", &key, 0o640);
    write("both.pem", &(first.cert.pem() + &key), 0o600);
    write("open.pem", &(first.cert.pem() + &key), 0o644);
    write("other.key", &second.signing_key.serialize_pem(), 0o600);
    write("damaged.crt", &(first.cert.pem() + "-----BEGIN CERTIFICATE-----\n"), 0o644);
    write("password", "secret", 0o600);
    // (address, other keys, part of the warning)
    let table = [
        ("192.0.2.1", "certificate = 'status.crt'\nkey = 'status.key'", None),
        ("192.0.2.1", "certificate = 'both.pem'", None),
        ("192.0.2.1", "certificate = 'open.pem'", Some("all users can read the private key")),
        ("192.0.2.1", "certificate = 'status.crt'", Some("status.crt has no private key")),
        ("192.0.2.1", "certificate = 'status.key'", Some("status.key has no certificate")),
        ("192.0.2.1", "certificate = 'damaged.crt'\nkey = 'status.key'", Some("damaged.crt is damaged")),
        ("192.0.2.1", "certificate = 'status.crt'\nkey = 'other.key'", Some("other.key does not fit the ")),
        ("192.0.2.1", "certificate = 'no.crt'\nkey = 'status.key'", Some("cannot read ")),
        ("192.0.2.1", "user = 'a'\npassword_file = 'password'", Some("the network can read the password")),
        ("127.0.0.1", "user = 'a'\npassword_file = 'password'", None),
        ("192.0.2.1", "user = 'a'\npassword_file = 'password'\ncertificate = 'both.pem'", None),
    ];
    for (address, keys, expected) in table {
        let warnings = warnings(directory.path(), &format!("listen = '{address}:8694'\n{keys}"));
        match expected {
            None => assert_eq!(warnings, [""; 0], "{keys}"),
            Some(part) => {
                assert!(matches!(&warnings[..], [only] if only.contains(part)), "{keys}: {warnings:?}");
            }
        }
    }
}
