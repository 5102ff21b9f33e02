//! `lvsd check --print`.

use std::path::Path;

use lvsd::config::{Config, Preference, Server, Source};

use super::{root, toml_files};

fn print(file: &Path) -> String {
    // A host with the name of a witness would read less of the file.
    let output = crate::lvsd_command().args(["check", "--print", "--node", "other"]).arg(file).output();
    let output = output.expect("lvsd runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Removes what tells only how a file was written.
fn meaning(mut config: Config) -> Config {
    for service in &mut config.services {
        service.group = service.name.clone();
        service.is_discovered = false;
        service.one_packet_obstacle = None;
    }
    let sync = Some(config.syncs_connections());
    Config {
        sync,
        text: Vec::new().into(),
        first_secret: None,
        discovered: [].into(),
        line_warnings: Vec::new(),
        ..config
    }
}

#[test]
fn the_output_means_the_same_as_the_file() {
    for path in
        ["tests/config/good", "configs"].iter().flat_map(|directory| toml_files(&root().join(directory)))
    {
        let config = Config::load(&path).unwrap();
        if !config.discovered.is_empty() {
            continue;
        }
        let text = print(&path);
        let printed = Config::parse(&path, text.as_bytes()).unwrap_or_else(|report| panic!("{report}"));
        assert_eq!(formats::print::print(&printed), text, "{}", path.display());
        // The output also has the variables that lvsd adds for programs.
        if text.contains("MON_GROUP") {
            continue;
        }
        let (printed, config) = (meaning(printed), meaning(config));
        let is_equal = printed == config;
        let (printed, config) = (format!("{printed:#?}"), format!("{config:#?}"));
        let difference = printed.lines().zip(config.lines()).find(|(a, b)| a != b);
        assert_eq!(difference, None, "{}:\n{text}", path.display());
        assert!(is_equal, "{}: a secret differs:\n{text}", path.display());
    }
}

#[test]
fn the_output_names_the_backups_of_srv_records() {
    let text = "[[service]]\nname = 'http'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\nmonitor = 'tcp'\n\
                realservers = ['_http._tcp.example.com']";
    let server = |(host, priority)| Server {
        preference: Some(Preference { priority, weight: 1 }),
        ..Server::new([10, 0, 0, host].into(), Some(80))
    };
    let records = [(1, 10), (2, 30), (3, 20), (4, 20)].map(server).into();
    let discovered = [(Source::Srv("_http._tcp.example.com".to_owned()), records)].into();
    let config = Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
    let printed = formats::print::print(&config.with_discovered(&discovered).unwrap());
    let backups =
        "# SRV priority +10: 10.0.0.3:80, 10.0.0.4:80\n# SRV priority +20: 10.0.0.2:80\n[[service]]";
    assert!(printed.contains(backups), "{printed}");
    Config::parse(&config.path, printed.as_bytes()).unwrap();
}

#[test]
fn the_output_has_the_defaults() {
    let text = print(&root().join("tests/config/good/checks-only.toml"));
    for default in ["timeout = \"3s\"", "rise = 2, fall = 3", "= \"remove\"", "weight = 1"] {
        assert!(text.contains(default), "{default}: {text}");
    }
}

#[test]
fn the_secrets_of_alerts_stay_in_their_files() {
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, "https://example.com/hidden").unwrap();
    let path = secret.path().display();
    let text = format!(
        "[[vip]]\nname = 'web'\naddresses = ['192.0.2.1/24']\ninterface = 'eth0'\n\
         [[alert]]\nwebhook.file = '{path}'\nformat = 'pagerduty'\nrouting_key.file = '{path}'\n\
         headers = {{ A.file = '{path}', B = 'shown' }}\n\
         [[alert]]\nmail = 'ops@example.com'\nsmtp = 'smtps://me@example.com'\npassword_file = '{path}'"
    );
    let parse = |text: &str| Config::parse(Path::new("lvsd.toml"), text.as_bytes()).unwrap();
    let printed = formats::print::print(&parse(&text));
    assert!(!printed.contains("hidden"), "{printed}");
    assert_eq!(parse(&printed).alerts, parse(&text).alerts);
}
