//! Recognises the templates from which Ansible, Puppet and similar tools generate a configuration.

use std::sync::LazyLock;

use regex::Regex;

use super::source::Location;
use super::words::{Syntax, without_comment};

pub(super) const CAUSE: &str = "this file seems to be a template";
pub(super) const REMEDY: &str =
    "import the generated file of each director, which has values instead of placeholders";

/// The first line with a placeholder of Jinja, ERB or Go.
pub(super) fn find<'a>(mut lines: impl Iterator<Item = (Location, &'a str)>) -> Option<Location> {
    // Within quotes, only a plain variable counts: commands such as `docker inspect -f '{{.State}}'` have templates of their own.
    static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"^[^"']*\{\{.*\}\}|\{\{ *[A-Za-z_][A-Za-z0-9_.]* *(\}\}|[|\[])|\{%.*%\}|<%.*%>"#)
            .expect("a valid pattern")
    });
    let has_placeholder = |line: &str| {
        (line.contains("{{") || line.contains('%'))
            && PLACEHOLDER.is_match(without_comment(line, &['#', '!'], Syntax::Plain))
    };
    lines.find(|(_, line)| has_placeholder(line)).map(|(at, _)| at)
}
