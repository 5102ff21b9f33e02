//! The format of `mon.cf`.

use std::path::Path;
use std::time::Duration;

use crate::document::{Keys, Value};
use crate::import::monitor::{duration, from_seconds};
use crate::import::source::{Location, Source};

/// A line in a block.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) at: Location,
    pub(super) name: String,
    pub(super) value: String,
}

/// A `service` of a `watch`.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    pub(super) at: Location,
    pub(super) group: String,
    pub(super) name: String,
    pub(super) settings: Vec<Setting>,
    pub(super) periods: Vec<Period>,
}

/// When alerts are sent.
#[derive(Clone, Debug)]
pub(super) struct Period {
    pub(super) at: Location,
    pub(super) spec: String,
    pub(super) settings: Vec<Setting>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    globals: Vec<(String, String)>,
    groups: Vec<(String, Vec<String>)>,
    pub(super) watched: Vec<Watched>,
}

pub(super) fn parse(source: &Source) -> File {
    let mut file = File::default();
    // The name of the current `watch`, and whether a hostgroup continues.
    let (mut watch, mut in_group) = (None, false);
    for (at, line) in source.lines() {
        let line = line.trim();
        if line.starts_with('#') {
            continue;
        }
        let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        match word {
            "" => in_group = false,
            "hostgroup" => {
                let mut words = rest.split_whitespace().take_while(|word| !word.starts_with('#'));
                let name = words.next().unwrap_or_default().to_owned();
                file.groups.push((name, words.map(str::to_owned).collect()));
                (watch, in_group) = (None, true);
            }
            "watch" => (watch, in_group) = (Some(rest.to_owned()), false),
            "service" if watch.is_some() => file.watched.push(Watched {
                at,
                group: watch.clone().unwrap_or_default(),
                name: rest.to_owned(),
                settings: Vec::new(),
                periods: Vec::new(),
            }),
            _ if in_group => {
                if let Some((_, hosts)) = file.groups.last_mut() {
                    hosts.extend(line.split_whitespace().map(str::to_owned));
                }
            }
            _ => match file.watched.last_mut().filter(|_| watch.is_some()) {
                None => {
                    if let Some((name, value)) = line.split_once('=') {
                        file.globals.push((name.trim().to_owned(), value.trim().to_owned()));
                    }
                }
                Some(watched) => watched.add(at, word, rest),
            },
        }
    }
    file
}

impl Watched {
    fn add(&mut self, at: Location, name: &str, value: &str) {
        if name == "period" {
            // A label distinguishes equal periods.
            let label = value.split_once(':').filter(|(label, _)| !label.contains(['{', ' ']));
            let spec = label.map_or(value, |(_, spec)| spec).trim().to_owned();
            self.periods.push(Period { at, spec, settings: Vec::new() });
            return;
        }
        let setting = Setting { at, name: name.to_owned(), value: value.to_owned() };
        match self.periods.last_mut() {
            Some(period) => period.settings.push(setting),
            None => self.settings.push(setting),
        }
    }

    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = (&Location, &str)> {
        let settings = self.settings.iter().filter(move |setting| setting.name == name);
        settings.map(|setting| (&setting.at, setting.value.as_str()))
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).last().map(|(_, value)| value)
    }
}

impl File {
    pub(super) fn global(&self, name: &str) -> Option<&str> {
        self.globals.iter().rev().find(|(global, _)| global == name).map(|(_, value)| value.as_str())
    }

    /// The hosts of a group. A name without a hostgroup is a host.
    pub(super) fn hosts_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a str> {
        let hosts = self.groups.iter().find(|(name, _)| name == group).map(|(_, hosts)| hosts.as_slice());
        let single = hosts.is_none().then_some(group);
        // A star disables a host.
        hosts
            .unwrap_or_default()
            .iter()
            .map(String::as_str)
            .chain(single)
            .filter(|host| !host.starts_with('*'))
    }

    /// The path of a program in the first directory that has it.
    pub(super) fn find_program(&self, directories: &str, default: &str, program: &str) -> String {
        if program.starts_with('/') {
            return program.to_owned();
        }
        let directories = self.global(directories).unwrap_or(default);
        let mut paths = directories.split(':').map(|directory| Path::new(directory.trim()).join(program));
        let first = paths.clone().next().unwrap_or_default();
        paths.find(|path| path.exists()).unwrap_or(first).display().to_string()
    }
}

impl Period {
    /// Adds the keys that limit how often an alert is sent.
    pub(super) fn limits(&self, keys: &mut Keys) {
        for Setting { name, value, .. } in &self.settings {
            let words: Vec<&str> = value.split_whitespace().collect();
            match (name.as_str(), words.as_slice()) {
                ("alertevery", [every, comparison @ ..]) => {
                    keys.set_if_some("every", time(every).map(duration));
                    keys.set_if_some(
                        "compare",
                        match comparison {
                            ["observe_detail"] => Some("detail"),
                            ["strict"] => Some("nothing"),
                            _ => None,
                        },
                    );
                }
                ("alertafter", [count, within]) => {
                    if let (Ok(count), Some(within)) = (count.parse::<u32>(), time(within)) {
                        let mut after = Keys::default();
                        after.set("count", count);
                        after.set("within", duration(within));
                        keys.set("after", Value::Table(after));
                    }
                }
                ("alertafter", [after]) => match after.parse::<u32>() {
                    Ok(count) => keys.set("after", count),
                    Err(_) => keys.set_if_some("after", time(after).map(duration)),
                },
                ("numalerts", [limit]) => keys.set_if_some("limit", limit.parse::<u32>().ok()),
                ("upalertafter", [after]) => keys.set_if_some("up_after", time(after).map(duration)),
                ("no_comp_alerts", _) => keys.set("always_up", true),
                _ => {}
            }
        }
    }
}

/// Reads a time with its unit, for example `1.5m`.
pub(super) fn time(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let seconds = match unit {
        "s" => 1.0,
        "m" => 60.0,
        "h" => 3600.0,
        "d" => 86400.0,
        _ => return None,
    };
    from_seconds(number.parse::<f64>().ok()? * seconds)
}
