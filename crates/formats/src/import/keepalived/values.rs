//! The kinds of values in `keepalived.conf`, and what keepalived makes of each (`lib/parser.c` in versions 2.2 to 2.4).

use std::ops::RangeInclusive;

use itertools::Itertools;

use crate::import::directive::Directive;

/// The words for true and false. keepalived knows neither capitals nor numbers.
const TRUE: [&str; 3] = ["on", "yes", "true"];
const FALSE: [&str; 3] = ["off", "no", "false"];

/// What keepalived makes of a line.
pub(super) enum Reading {
    AsWritten,
    /// The line has these words, which is what its author meant.
    Tolerated(Vec<String>),
    /// The line has these words, which may surprise its author. The text says why.
    Changed(Vec<String>, String),
    /// The result does without the line. The text says why.
    LeftOut(String),
}

/// The reason to leave out a line that had no effect under keepalived.
pub(super) fn ignored(cause: impl AsRef<str>) -> String {
    format!(
        "keepalived ignored it too, since {}; if it should apply, correct it and import again",
        cause.as_ref()
    )
}

impl Reading {
    pub(super) fn ignored(cause: impl AsRef<str>) -> Self {
        Self::LeftOut(ignored(cause))
    }
}

/// The words of a line, with another word at `index`.
pub(super) fn replaced(line: &Directive, index: usize, word: String) -> Vec<String> {
    let mut words = line.peek_all().to_vec();
    match words.get_mut(index) {
        Some(former) => *former = word,
        None => words.push(word),
    }
    words
}

/// Splits a text after its leading digits, as strtoul(3) does. No digits are 0, and a negative number is beyond each range.
pub(super) fn leading_number(text: &str) -> (u64, &str) {
    if text.starts_with('-') {
        return (u64::MAX, "");
    }
    let text = text.strip_prefix('+').unwrap_or(text);
    let rest = text.trim_start_matches(|character: char| character.is_ascii_digit());
    let digits = text.strip_suffix(rest).unwrap_or_default();
    let number = if digits.is_empty() { 0 } else { digits.parse().unwrap_or(u64::MAX) };
    (number, rest)
}

/// Whether the text after a number leaves no doubt about that number.
pub(super) fn is_harmless_suffix(suffix: &str) -> bool {
    [";", ",", "s"].contains(&suffix)
}

pub(super) fn is_number(text: &str, range: &RangeInclusive<u64>) -> bool {
    text.parse().is_ok_and(|number| range.contains(&number))
}

fn outside(range: &RangeInclusive<u64>) -> Reading {
    Reading::ignored(format!("it accepts only a whole number from {} to {}", range.start(), range.end()))
}

/// A number that nothing may follow.
pub(super) fn strict_number(line: &Directive, range: &RangeInclusive<u64>) -> Reading {
    if is_number(line.peek(1), range) { Reading::AsWritten } else { outside(range) }
}

/// A number in the word at `index`. keepalived ignores the rest of that word.
pub(super) fn number(line: &Directive, index: usize, range: &RangeInclusive<u64>) -> Reading {
    let (number, suffix) = leading_number(line.peek(index));
    if line.peek(index).is_empty() || !range.contains(&number) {
        return outside(range);
    }
    if suffix.is_empty() {
        return Reading::AsWritten;
    }
    let words = replaced(line, index, number.to_string());
    if is_harmless_suffix(suffix) {
        Reading::Tolerated(words)
    } else {
        Reading::Changed(words, "it reads only the first digits".to_owned())
    }
}

/// The optional port after an address. keepalived knows no names of services.
pub(super) fn port(line: &Directive, index: usize) -> Reading {
    let is_unset = line.peek(index).chars().all(|digit| digit == '0');
    if is_unset { Reading::AsWritten } else { number(line, index, &(1..=u16::MAX.into())) }
}

/// A number of seconds, which can have a fraction.
pub(super) fn time(line: &Directive, seconds: &RangeInclusive<f64>) -> Reading {
    let text = line.peek(1);
    let digits = text.replacen('.', "", 1);
    let (microseconds, suffix) = leading_number(&digits);
    if suffix.is_empty() && text.parse().is_ok_and(|time| seconds.contains(&time)) {
        return Reading::AsWritten;
    }
    // keepalived appends zeros to the text to get microseconds, so a unit cuts them off.
    let is_misread = !suffix.is_empty()
        && u32::try_from(microseconds).is_ok_and(|count| seconds.contains(&(f64::from(count) / 1e6)));
    if is_misread {
        return Reading::LeftOut(format!(
            "keepalived read this as {microseconds} microseconds, which is too short for lvsd; write only the seconds, and import again"
        ));
    }
    Reading::ignored(format!(
        "it accepts only a number of seconds from {} to {}",
        seconds.start(),
        seconds.end()
    ))
}

/// One of some words, in exactly this case.
pub(super) fn choice(line: &Directive, words: &[&str]) -> Reading {
    if words.contains(&line.peek(1)) {
        return Reading::AsWritten;
    }
    Reading::ignored(format!("it knows only {}", words.iter().format(", ")))
}

/// True or false. The keyword alone is true.
pub(super) fn boolean(line: &Directive) -> Reading {
    if line.peek(1).is_empty() { Reading::AsWritten } else { choice(line, &[TRUE, FALSE].concat()) }
}

/// The value of a [`boolean`], without marking the line as read.
pub(super) fn is_true(line: &Directive) -> bool {
    !FALSE.contains(&line.peek(1))
}

/// A keyword that switches something on, whatever follows it.
pub(super) fn switch(line: &Directive) -> Reading {
    let value = line.peek(1).to_lowercase();
    let words = vec![line.name().to_owned()];
    if value.is_empty() {
        Reading::AsWritten
    } else if TRUE.contains(&value.as_str()) || value == "1" {
        Reading::Tolerated(words)
    } else {
        Reading::Changed(words, "this keyword has no value".to_owned())
    }
}
