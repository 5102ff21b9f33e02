//! `contains` and `matches`: what an answer must contain.

use std::cell::RefCell;
use std::sync::Arc;

use healthcheck::Expected;
use regex::bytes::Regex;
use rustc_hash::FxHashMap;
use toml::de::DeValue;

use crate::reading::section::Section;
use crate::reading::value;
use crate::report::{Fault, Reported};

/// The compiled regular expressions of the file. Many monitors share an expression, and compiling takes longer than reading the rest of a
/// monitor.
#[derive(Default)]
pub(super) struct RegexCache(RefCell<FxHashMap<String, Arc<Regex>>>);

impl RegexCache {
    fn get(&self, text: &str) -> Result<Arc<Regex>, regex::Error> {
        let mut compiled = self.0.borrow_mut();
        if let Some(regex) = compiled.get(text) {
            return Ok(regex.clone());
        }
        let regex = Arc::new(Regex::new(text)?);
        compiled.insert(text.to_owned(), regex.clone());
        Ok(regex)
    }
}

pub(super) fn expected(section: &Section<'_>, regexes: &RegexCache) -> Result<Option<Expected>, Reported> {
    section.exclusive("contains", "matches")?;
    let contains =
        section.optional("contains", |value| match value::text(value, "write contains = \"OK\"")? {
            "" => Err(Fault::new(
                "an empty `contains` matches every answer",
                "write the text that the answer must contain, or remove the key",
            )),
            text => Ok(Expected::Contains(text.into())),
        });
    let matches = section.optional("matches", |value| regex(value, regexes));
    Ok(contains?.or(matches?))
}

fn regex(value: &DeValue<'_>, regexes: &RegexCache) -> Result<Expected, Fault> {
    const HELP: &str = "write a regular expression in single quotes, for example '(?i)all \\w+ up'";
    let text = value::text(value, HELP)?;
    match regexes.get(text) {
        Ok(regex) => Ok(Expected::Matches(regex)),
        Err(regex::Error::Syntax(report)) => {
            let (drawing, cause) = report.trim_end().rsplit_once("\nerror: ").unwrap_or(("", &report));
            let what =
                format!("this is not a valid regular expression: {}", cause.replace(char::is_control, " "));
            // The `regex` error marks the mistake with a caret. Show that drawing only if the expression is short, printable ASCII.
            let is_printable = text.len() <= 80 && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
            match drawing.split_once('\n') {
                Some((_, drawing)) if is_printable => {
                    Err(Fault::new(what, format!("the error is here:\n{drawing}")))
                }
                _ => Err(Fault::new(what, HELP)),
            }
        }
        Err(_) => Err(Fault::new("this regular expression is too large", "use smaller repetitions")),
    }
}
