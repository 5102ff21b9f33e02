use std::fs;
use std::path::Path;

use super::*;
use crate::tests::repository;
use crate::{Cluster, Config, Purpose, Report, describe_monitor};

const CLUSTER: &str = "
[cluster] # MARKER
name = 'web' # MARKER
nodes = [ # MARKER
  { name = 'a', links = ['198.51.100.101'] }, # MARKER
  { name = 'w', links = ['198.51.100.102'], role = 'witness' },
]
";

/// Continues [`CLUSTER`]. None of the files and users exists.
const EVERYTHING: &str = "port = 0x700
keys = 'other'
keepalive = '1s'
warntime = '2s'
deadtime = '5s'
initdead = '30s'
no_quorum_policy = 'freeze'
tie_break = 'ping'
# MARKER
ping.hosts = ['192.0.2.1']
ping.dampen = '7s'
ping.multiplier = 10
monitor = [
  { type = 'dns', address = '::1', port = 53, name = 'MARKER.example' },
  { type = 'mysql', address = '::1', port = 1, user = 'MARKER', password_file = 'MARKER' },
  { type = 'postgresql', address = '::1', port = 1, user = 'MARKER' },
  { type = 'redis', address = '::1', port = 1, user = 'MARKER', password_file = 'MARKER' },
  { type = 'https', address = '::1', port = 1, path = '/MARKER', ca = 'MARKER', sni = 'a', headers = { name = 'MARKER' } },
  { type = 'tls', address = '::1', port = 1, send = 'MARKER', contains = 'MARKER', verify = false },
  { type = 'grpc', address = '::1', port = 1, service = 'MARKER' },
  { type = 'udp', address = '::1', port = 1, send = 'MARKER' },
  { type = 'agent', address = '::1', port = 1, send = 'MARKER' },
  { type = 'smtp', address = '::1', port = 1, hello = 'MARKER' },
  { type = 'ping', address = '::1' },
  { type = 'systemd', unit = 'haproxy' },
]

[[vip]]
name = 'web'
addresses = ['192.0.2.205/24']
interface = 'eth0'
stickiness = 'always'
preempt_delay = '3s'
migration_threshold = 7
failure_timeout = '9s'
on_acquire = { run = 'MARKER', user = 'MARKER' }
[vip.prefer]
# MARKER
a = 5
[[vip.monitor]]
type = 'exec'
command = ['absent/check', 'MARKER']
environment = { LD_PRELOAD = '/tmp/MARKER' }
required = true
[[vip.monitor]]
type = 'process'
name = 'haproxy'
[[vip.monitor]]
type = 'link'
interface = 'eth1'

[[vip]]
name = 'inner'
addresses = ['10.0.0.1/24']
interface = 'eth1'
with = 'web'
";

fn parse(node: &str, text: &[u8]) -> Result<Config, Report> {
    Config::parse_for(&Purpose::Node(node.to_owned()), Path::new("/absent/lvsd.toml"), text)
}

fn reduced(text: &str) -> String {
    String::from_utf8(reduce_for_witness(text.as_bytes()).unwrap()).unwrap()
}

/// Checks that the reduced file has no secret, and means the same to a witness as the full file.
fn assert_equivalent(witness: &str, full: &str) {
    // The only file that exists is the password of the status page.
    let password = tempfile::NamedTempFile::new().unwrap();
    fs::write(&password, "MARKER").unwrap();
    let full = full.replace("\"page\"", &format!("'{}'", password.path().display()));
    let settings = |text: &str| {
        let config = parse(witness, text.as_bytes()).unwrap_or_else(|it| panic!("{it}\n{text}"));
        let mut cluster: Cluster = config.cluster.clone().unwrap();
        let monitors: Vec<_> = cluster.monitors.drain(..).map(|it| describe_monitor(&it)).collect();
        (config.digest(), cluster.declares(&config.vips), cluster, monitors, config.status)
    };
    let text = reduced(&full);
    assert_eq!(settings(&text), settings(&full));
    assert!(!["MARKER", "[[service]]", "[[alert]]"].iter().any(|word| text.contains(word)), "{text}");
    assert_eq!(reduced(&text), text);
}

#[test]
fn a_witness_gets_all_settings_of_the_failover() {
    assert_equivalent("w", &format!("{CLUSTER}{EVERYTHING}"));
}

#[test]
fn each_key_of_the_cluster_and_the_status_page_is_copied_except_the_tokens() {
    for (name, schema) in
        [("cluster", &crate::tables::cluster::CLUSTER), ("status", &crate::tables::status_page::STATUS)]
    {
        let keys: Vec<_> = schema.keys.iter().copied().filter(|key| *key != "token_file").collect();
        assert_eq!(allowed_keys(name, &InlineTable::new()), keys, "may a witness know the new key?");
    }
}

#[test]
fn a_witness_gets_no_secret() {
    assert_equivalent("w", &(fs::read_to_string(repository("tests/config/secrets.toml")).unwrap() + CLUSTER));
}

#[test]
fn a_file_without_vips_can_be_reduced() {
    let service =
        "[[service]]\nname = 's'\naddress = '192.0.2.9'\nport = 80\nforward = 'dr'\nmonitor = 'tcp'";
    assert_equivalent("w", &format!("{CLUSTER}{service}\nrealservers = ['192.0.2.1']"));
}

#[test]
fn each_example_can_be_reduced() {
    let paths = fs::read_dir(repository("configs")).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "toml")) {
        let text = fs::read_to_string(path).unwrap();
        let mut file: DocumentMut = text.parse().unwrap();
        if !file.contains_key("cluster") {
            assert_equivalent("w", &(text + CLUSTER));
            continue;
        }
        let nodes = file["cluster"]["nodes"].as_array_mut().unwrap();
        let count = nodes.get(0).unwrap().as_inline_table().unwrap()["links"].as_array().unwrap().len();
        let links = &["198.51.100.101", "198.51.100.102"][..count];
        nodes
            .push(format!("{{ name = 'w', role = 'witness', links = {links:?} }}").parse::<Value>().unwrap());
        file["cluster"].as_table_mut().unwrap().remove("tie_break");
        assert_equivalent("w", &file.to_string());
    }
}

#[test]
fn only_toml_is_reduced_in_any_encoding() {
    assert_eq!(reduce_for_witness(b"[cluster"), None);
    let utf16 = format!("\u{feff}{CLUSTER}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [utf16, [b"# pr\xeat", CLUSTER.as_bytes()].concat()] {
        assert_eq!(parse("w", &reduce_for_witness(&text).unwrap()).unwrap().digest(), checksum(&text));
    }
}

#[test]
fn each_edit_gives_a_reduced_file_its_own_checksum() {
    let text = reduced(CLUSTER).into_bytes();
    assert_eq!(checksum(&text), *Sha256::digest(CLUSTER));
    for position in 0..text.len() {
        let mut edited = text.clone();
        edited[position] ^= 1;
        assert_eq!(checksum(&edited), *Sha256::digest(&edited));
    }
}

#[test]
fn a_director_refuses_a_reduced_file() {
    let text = reduced(&format!("{CLUSTER}{EVERYTHING}"));
    for text in [format!("# edited\n{text}"), text.replace('\n', "\r\n"), text] {
        let error = parse("a", text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("reduced for a witness") && error.contains("from a director"), "{error}");
        Config::parse_for(&Purpose::Description, Path::new("f"), text.as_bytes()).unwrap_err();
        // `lvsd check` without `--node`, on a witness with another host name.
        parse("monitoring", text.as_bytes()).unwrap();
    }
}

#[test]
fn a_director_needs_the_programs_users_and_certificates() {
    let report = parse("a", format!("{CLUSTER}{EVERYTHING}").as_bytes()).unwrap_err().to_string();
    for cause in ["cannot be run", "there is no user", "cannot be read"] {
        assert!(report.contains(cause), "{report}");
    }
}
