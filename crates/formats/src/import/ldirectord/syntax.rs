//! The lines of `ldirectord.cf`. ldirectord takes what it needs from a value, and ignores the rest.

use std::str::FromStr;

use crate::import::directive::{Block, Builder, Directive};
use crate::import::source::Source;
use crate::import::words::{Syntax, without_comment};

pub(in crate::import) fn is_ldirectord(source: &Source) -> bool {
    let is_virtual = |line: &str| line.starts_with("virtual") && line.contains('=');
    source.file_name().contains("ldirectord") || source.text.lines().any(is_virtual)
}

/// Parses `ldirectord.cf` into `name=value` directives. The indented lines after `virtual` form its block.
pub(super) fn parse(source: &Source) -> Block {
    let mut tree = Builder::default();
    for (at, line) in source.lines() {
        let content = without_comment(line, &['#'], Syntax::Plain).trim();
        if content.is_empty() {
            continue;
        }
        let directive =
            Directive::new(at, content.splitn(2, '=').map(|part| part.trim().to_owned()).collect(), "=");
        if ["virtual", "virtual6"].contains(&directive.name()) {
            tree.open_at(0, directive);
            continue;
        }
        if !line.starts_with(char::is_whitespace) {
            tree.close_to(0);
        }
        tree.push(directive);
    }
    tree.finish()
}

/// The value of a directive. For a quoted value, the text between the first and the last quotation mark.
pub(super) fn text(directive: &Directive) -> &str {
    let value = directive.word(1);
    value.strip_prefix('"').and_then(|rest| rest.rsplit_once('"')).map_or(value, |(text, _)| text)
}

/// The first word of an ldirectord directive's value.
pub(super) fn word(directive: &Directive) -> &str {
    text(directive).split([' ', '\t', ';']).next().unwrap_or_default()
}

/// The first number in an ldirectord directive's value. Units are ignored: `600s` and `600m` are both 600.
pub(super) fn number<T: FromStr>(directive: &Directive) -> Option<T> {
    directive.parse("a valid number", |value| {
        value
            .split(|character: char| !character.is_ascii_digit())
            .find(|digits| !digits.is_empty())?
            .parse()
            .ok()
    })
}

pub(super) fn yes(directive: &Directive) -> Option<bool> {
    directive.parse("yes or no", |_| match word(directive) {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    })
}
