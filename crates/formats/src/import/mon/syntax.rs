//! Parses `mon.cf`. Lines of a `hostgroup`, `alias` or `view` are lists of words; all other lines have a name and a value.

use std::time::Duration;

use crate::import::directive::{Block, Builder, Directive};
use crate::import::monitor::from_seconds;
use crate::import::source::Source;
use crate::import::words::{continued, is_identifier};

/// The directives that open a block, each with its nesting depth.
const BLOCKS: [(&str, usize); 6] =
    [("hostgroup", 0), ("alias", 0), ("view", 0), ("watch", 0), ("service", 1), ("period", 2)];

pub(super) fn parse(source: &Source) -> Block {
    let mut tree = Builder::default();
    // Whether the parser is inside a `hostgroup`, `alias` or `view`, which ends at an empty line.
    let mut in_list = false;
    for (at, parts) in continued(source.lines().filter(|(_, line)| !line.trim_start().starts_with('#'))) {
        let line: String = parts.into_iter().map(str::trim_start).collect();
        let line = line.trim_end();
        let (name, value) =
            line.split_once(char::is_whitespace).map_or((line, ""), |(name, value)| (name, value.trim()));
        let pair = |name: &str, value: &str, separator| {
            let words = [name, value].into_iter().filter(|word| !word.is_empty()).map(str::to_owned);
            Directive::new(at.clone(), words.collect(), separator)
        };
        let list = || {
            Directive::new(
                at.clone(),
                line.split_whitespace()
                    .take_while(|word| !word.starts_with('#'))
                    .map(str::to_owned)
                    .collect(),
                " ",
            )
        };
        let assignment = line
            .split_once('=')
            .map(|(name, value)| (name.trim_end(), value))
            .filter(|(name, _)| is_identifier(name));

        match (BLOCKS.iter().find(|(keyword, _)| *keyword == name), assignment) {
            (Some(("hostgroup" | "alias" | "view", _)), _) => {
                in_list = true;
                tree.open_at(0, list());
            }
            (Some((_, depth)), _) if *depth == 0 || !in_list => {
                in_list = false;
                tree.open_at(*depth, pair(name, value, " "));
            }
            _ if line.is_empty() => {
                if in_list {
                    in_list = false;
                    tree.close_to(0);
                }
            }
            (_, Some((name, value))) if is_variable(name) => tree.push(pair(name, value, "=")),
            (_, Some((name, value))) => {
                in_list = false;
                tree.close_to(0);
                tree.push(pair(name, value.trim(), " = "));
            }
            _ if in_list => tree.push(list()),
            _ => tree.push(pair(name, value, " ")),
        }
    }
    tree.finish()
}

/// Whether a directive sets a variable for programs.
pub(super) fn is_variable(name: &str) -> bool {
    is_identifier(name) && !name.contains(|character: char| character.is_ascii_lowercase())
}

/// Reads a time with its unit, for example `1.5m`.
pub(super) fn time(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let (_, seconds) = [("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86400.0)]
        .into_iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    from_seconds(number.parse::<f64>().ok()? * seconds)
}
