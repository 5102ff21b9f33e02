//! Checks the generated file as `lvsd check` does. The source program may accept settings that lvsd refuses or ignores.

use std::collections::BTreeMap;
use std::path::Path;

use config::{Config, Diagnostic, Place, Purpose};

use crate::document::{Section, Value};
use crate::import::source::{Location, Notes};

/// The assumed location of the generated file, against which relative paths are validated.
const PATH: &str = "/etc/lvsd/lvsd.toml";

/// The place in an imported file from which a table of the result came.
#[derive(Clone, Copy)]
struct Origin<'a> {
    at: &'a Location,
    header: &'static str,
}

pub(super) struct Origins<'a> {
    whole_file: Origin<'a>,
    /// The key is the number of lines before the table.
    by_line: BTreeMap<usize, Origin<'a>>,
    /// The key is the name that warnings have for the table, such as `service http`.
    by_name: BTreeMap<String, Origin<'a>>,
}

impl<'a> Origins<'a> {
    pub(super) fn new(first: &'a Location) -> Self {
        Self {
            whole_file: Origin { at: first, header: "the file" },
            by_line: BTreeMap::new(),
            by_name: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, lines_before: usize, at: &'a Location, section: &Section) {
        let origin = Origin { at, header: section.header };
        self.by_line.insert(lines_before, origin);
        if let Some(Value::Text(name)) = section.keys.get("name") {
            let kind = section.header.trim_matches(['[', ']']);
            self.by_name.insert(format!("{kind} {name}"), origin);
        }
    }

    /// Notes each error and warning about `file`. Mere advice is left to `lvsd check`, since it applied to the source program as well.
    pub(super) fn check(&self, file: &str, notes: &mut Notes) {
        // Password files do not exist yet.
        match Config::parse_for(&Purpose::Description, Path::new(PATH), file.as_bytes()) {
            Ok(config) => {
                for warning in config.warnings().into_iter().filter(|warning| !warning.is_advice) {
                    let Origin { at, header } = self.of_place(&warning.place);
                    notes.add(at, header, Diagnostic { place: Place::File, ..warning }.to_string());
                }
            }
            Err(report) => {
                for (line, problem) in report.by_line() {
                    let Origin { at, header } = self.of_line(line);
                    notes.add(at, header, format!("lvsd refuses line {line} of the result: {problem}"));
                }
            }
        }
    }

    fn of_line(&self, line: usize) -> Origin<'a> {
        self.by_line.range(..line).next_back().map_or(self.whole_file, |(_, origin)| *origin)
    }

    fn of_place(&self, place: &Place) -> Origin<'a> {
        match place {
            Place::Line(line) => self.of_line(*line),
            Place::Named(name) => self.by_name.get(name).copied().unwrap_or(self.whole_file),
            Place::File | Place::Span(..) | Place::Setting(..) => self.whole_file,
        }
    }
}
