mod properties;

use std::fs;

use super::*;

fn parse(text: &str) -> Result<Vec<Server>, String> {
    list::parse(text).map_err(|error| error.to_string())
}

#[test]
fn a_file_has_a_realserver_in_each_line() {
    let text = "# web\n192.0.2.10\n\n 192.0.2.11:8080 # new\n2001:db8::1\r\n[2001:db8::1]:80\n";
    let servers =
        [("192.0.2.10", None), ("192.0.2.11", Some(8080)), ("2001:db8::1", None), ("2001:db8::1", Some(80))];
    assert_eq!(
        parse(text),
        Ok(servers.map(|(address, port)| Server::new(address.parse().unwrap(), port)).to_vec())
    );
    let invalid = [
        ("192.0.2.10 192.0.2.11", "line 1 is not an address: \"192.0.2.10 192.0.2.11\""),
        ("192.0.2.10\n192.0.2.300", "line 2 is not an address: \"192.0.2.300\""),
        ("192.0.2.10:65536", "line 1 is not an address: \"192.0.2.10:65536\""),
    ];
    for (text, error) in invalid {
        assert_eq!(parse(text), Err(error.to_owned()));
    }
}

#[test]
fn a_lookup_returns_sorted_realservers_or_an_error_for_each_source() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &[u8]| {
        let path = directory.path().join(name);
        fs::write(&path, text).unwrap();
        Source::File(path)
    };
    let servers = |list: &[&str]| {
        Ok(list.iter().map(|address| Server::new(address.parse().unwrap(), None)).collect::<Vec<_>>())
    };
    // (source, result)
    let table = [
        (file("list", b"192.0.2.11\n192.0.2.10\n192.0.2.11\n"), servers(&["192.0.2.10", "192.0.2.11"])),
        (file("empty", b"# nothing\n"), Err("the file lists no realservers")),
        (file("binary", b"\xff"), Err("line 1 is not an address: \"\u{ff}\"")),
        (file("mark", b"\xef\xbb\xbf192.0.2.10 # caf\xe9\r\n"), servers(&["192.0.2.10"])),
        (file("long", "#\n".repeat(5 * 1024 * 1024).as_bytes()), Err("the file is larger than 8 MiB")),
        (Source::File(directory.path().into()), Err("Is a directory (os error 21)")),
        (Source::File(directory.path().join("absent")), Err("No such file or directory (os error 2)")),
        (Source::Host("127.0.0.1".to_owned()), servers(&["127.0.0.1"])),
    ];
    let mut lookups = look_up_all(table.iter().map(|(source, _)| source), Duration::from_secs(60));
    lookups.sort();
    let mut expected = table.map(|(source, result)| {
        (source, result.map(Found::from).map_err(|why| Error::Failed(why.to_owned())))
    });
    expected.sort();
    assert_eq!(lookups, expected);
}

#[tokio::test]
async fn a_followed_file_reports_each_change_once() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("list");
    let source = Source::File(path.clone());
    let mut discovery = Discovery::default();
    discovery.follow(&[(source.clone(), Vec::new())].into());
    assert!(discovery.next().await.1.is_err());
    for address in ["192.0.2.10", "192.0.2.11"] {
        let new = directory.path().join("new");
        fs::write(&new, address).unwrap();
        fs::rename(&new, &path).unwrap();
        assert_eq!(
            discovery.next().await,
            (source.clone(), Ok(vec![Server::new(address.parse().unwrap(), None)].into()))
        );
    }
    discovery.follow(&Discovered::new());
    assert!(discovery.threads.is_empty());
}

#[test]
fn a_new_source_does_not_displace_a_saved_source_at_the_limit_of_the_table() {
    let directory = tempfile::tempdir().unwrap();
    let addresses =
        |net, count| (0..count).map(move |it: u32| format!("10.{net}.{}.{}", it / 250, it % 250 + 1));
    let vip: Vec<_> = addresses(0, 1000).map(|address| address + "/16").collect();
    let service = |port| {
        format!(
            "[[service]]\nname = 's{port}'\nvip = 'web'\nport = {port}\nforward = 'dr'\nmonitor = 'none'\nrealservers = [{{ file = '{port}' }}]\n"
        )
    };
    let text = format!(
        "[[vip]]\nname = 'web'\ninterface = 'eth0'\naddresses = {vip:?}\n{}{}",
        service(1),
        service(2)
    );
    let config = Config::parse(&directory.path().join("lvsd.toml"), text.as_bytes()).unwrap();
    let list = |count| addresses(1, count).collect::<Vec<_>>().join("\n");
    for (new, expected) in [(400, [400, 600]), (401, [0, 600])] {
        fs::write(directory.path().join("1"), list(new)).unwrap();
        let saved = [(Source::File(directory.path().join("2")), parse(&list(600)).unwrap())];
        let services = add_usable(config.clone(), saved.into()).services;
        assert_eq!(services.iter().map(|it| it.realservers.len()).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_restart_keeps_the_saved_servers_of_a_target_without_an_address() {
    let servers = |numbers: &[u8]| {
        numbers.iter().map(|&it| Server::new([192, 0, 2, it].into(), None)).collect::<Vec<_>>()
    };
    let mut saved = servers(&[1, 2, 3]);
    // (found, whether a target has no address, used)
    let lookups: [(&[u8], bool, &[u8]); 4] =
        [(&[2, 3], true, &[1, 2, 3]), (&[2], true, &[1, 2]), (&[2], false, &[2]), (&[2], true, &[2])];
    for (found, is_incomplete, used) in lookups {
        let found = Found { servers: servers(found), warning: is_incomplete.then(String::new) };
        assert_eq!(found.with_saved(&mut saved).servers, servers(used));
    }
}
