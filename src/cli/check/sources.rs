//! Validates the discovery sources for `lvsd check`: host names, SRV records and realserver files.

use std::io::ErrorKind;

use lvsd::config::{Config, Diagnostic, Place, Source};
use lvsd::realservers::discovery::{Error, Found, Lookup, distinct, list};

/// Problems of discovery sources. An invalid source is an error; a missing source is a warning, since it may exist on the director.
pub(super) fn check(config: &Config, lookups: &[Lookup]) -> impl Iterator<Item = Diagnostic> {
    let mut problems: Vec<_> = lookups.iter().filter_map(check_name).collect();
    // Files are read even if the daemon has saved the realservers of an earlier version.
    let mut current = config.discovered.clone();
    for (source, servers) in &mut current {
        match source.file().map(list::read) {
            Some(Ok(listed)) => *servers = distinct(listed),
            Some(Err(error)) => problems.push(file_problem(source, error)),
            None => {}
        }
    }

    // A contradiction is only a warning, because the daemon starts and reloads with the saved realservers.
    if current != config.discovered
        && let Err(report) = config.with_discovered(&current)
    {
        let help = "lvsd keeps the former realservers until you correct the list";
        problems.push(Diagnostic::warning(Place::File, report.headline(), help));
    }
    problems.into_iter()
}

fn check_name((source, result): &Lookup) -> Option<Diagnostic> {
    if matches!(source, Source::File(_)) {
        return None;
    }
    let place = Place::Named(source.to_string());
    Some(match result {
        Ok(Found { warning, .. }) => Diagnostic::warning(place, warning.as_ref()?, ""),
        Err(error @ Error::TooMany) => {
            Diagnostic::error(place, error.to_string(), "divide the records among several names")
        }
        Err(why) => Diagnostic::warning(place, why.to_string(), ""),
    })
}

fn file_problem(source: &Source, error: list::Error) -> Diagnostic {
    const SYNTAX_HELP: &str =
        "write 192.0.2.10, 192.0.2.10:80 or [2001:db8::10]:80 in each line; comments begin with #";
    const PATH_HELP: &str = "correct `file` in `realservers`, or create a file that lvsd can read";
    let place = Place::Named(source.to_string());
    let what = error.to_string();
    match error {
        list::Error::Empty => Diagnostic::warning(place, what, SYNTAX_HELP),
        list::Error::Io(cause)
            if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) =>
        {
            Diagnostic::warning(place, what, PATH_HELP)
        }
        list::Error::Io(_) | list::Error::Pipe => Diagnostic::error(place, what, PATH_HELP),
        list::Error::TooLarge => Diagnostic::error(place, what, SYNTAX_HELP),
        list::Error::Line(number, line) => {
            let place = Place::Named(format!("{source}:{number}"));
            Diagnostic::error(place, format!("{line:?} is not an address"), SYNTAX_HELP)
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsd::config::Server;

    use super::*;

    #[test]
    fn saved_realservers_do_not_hide_a_wrong_list() {
        let directory = tempfile::tempdir().unwrap();
        let list = directory.path().join("list");
        std::fs::write(&list, "192.0.2.10\n192.0.2.11:0\n").unwrap();
        let text = "[[service]]\nname = 'a'\naddress = '192.0.2.1'\nport = 80\nforward = 'nat'\nmonitor = 'tcp'\n\
                    realservers = [{ file = 'list' }]";
        let config = Config::parse(&directory.path().join("f"), text.as_bytes()).unwrap();
        let saved = [(Source::File(list), vec![Server::new([192, 0, 2, 10].into(), None)])];
        let config = config.with_discovered(&saved.into()).unwrap();
        let problem = check(&config, &[]).next().unwrap();
        assert!(
            !problem.is_error() && problem.message.contains("list:2: a realserver cannot have port 0"),
            "{problem}"
        );
    }
}
