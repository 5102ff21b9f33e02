//! Periods in the syntax of mon, for example `wd {Mon-Fri} hr {9am-5pm}`.
//!
//! A scale is a calendar field such as `wd` (weekday) or `hr` (hour). Commas separate alternatives, and all scales of an alternative must
//! match. A range includes the whole of its last value and can wrap around: `hr {10pm-6am}`.
//!
//! Source: `Time::Period`(3pm).

use std::fmt;

use jiff::civil::{DateTime, Weekday};

/// A set of local times. The default period contains all times.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Period {
    /// The comma-separated parts of a time period. A time is in the period if at least one part matches.
    alternatives: Vec<Alternative>,
}

/// One comma-separated part of a time period. A time matches if it lies in at least one range of each listed calendar field.
type Alternative = Vec<(Scale, Vec<Range>)>;

impl Period {
    /// Parses a period. An empty text matches always, and `none` matches never.
    pub fn parse(text: &str) -> Result<Self, PeriodError> {
        let text = text.trim().to_lowercase();
        let alternatives = match text.as_str() {
            "" => vec![Alternative::new()],
            "none" => Vec::new(),
            text => text.split(',').map(alternative).collect::<Result<_, _>>()?,
        };
        Ok(Self { alternatives })
    }

    #[must_use]
    pub fn contains(&self, time: DateTime) -> bool {
        self.alternatives.iter().any(|scales| {
            scales.iter().all(|(scale, ranges)| {
                let value = scale.value(time);
                ranges.iter().any(|range| range.contains(*scale, value))
            })
        })
    }
}

/// Formats the period in mon's syntax, with numbers instead of month and weekday names.
impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.alternatives.is_empty() {
            return f.write_str("none");
        }
        let alternatives: Vec<_> = self.alternatives.iter().map(alternative_text).collect();
        f.write_str(&alternatives.join(", "))
    }
}

fn alternative_text(alternative: &Alternative) -> String {
    let mut parts = Vec::new();
    for (scale, ranges) in alternative {
        let Some(grammar) = SCALES.iter().find(|grammar| grammar.scale == *scale) else { continue };
        let [short_name, _] = grammar.names;
        let ranges: Vec<_> = ranges.iter().map(|range| range.text()).collect();
        parts.push(format!("{short_name} {{{}}}", ranges.join(" ")));
    }
    parts.join(" ")
}

impl Default for Period {
    fn default() -> Self {
        Self { alternatives: vec![Alternative::new()] }
    }
}

/// A syntax error in a period.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{part:?} {what}")]
pub struct PeriodError {
    /// The invalid part of the time period, in lower case.
    part: String,
    what: String,
}

impl PeriodError {
    fn new(part: &str, what: impl Into<String>) -> Self {
        Self { part: part.trim().to_owned(), what: what.into() }
    }
}

/// An inclusive range of a calendar field, such as hours or weekdays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Range {
    first: i16,
    last: i16,
}

impl Range {
    fn text(self) -> String {
        let Self { first, last } = self;
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    }

    fn contains(self, scale: Scale, value: i16) -> bool {
        let Self { first, last } = self;
        if scale == Scale::Year {
            // Years do not wrap around. Two digits stand for a year of this century.
            let century = value / 100 * 100;
            let full_year = |year| if year < 100 { century + year } else { year };
            let first = full_year(first);
            let last = full_year(last);
            return (first.min(last)..=first.max(last)).contains(&value);
        }
        if first <= last { (first..=last).contains(&value) } else { first <= value || value <= last }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Scale {
    Year,
    Month,
    Week,
    YearDay,
    MonthDay,
    Weekday,
    Hour,
    Minute,
    Second,
}

impl Scale {
    fn value(self, time: DateTime) -> i16 {
        match self {
            Self::Year => time.year(),
            Self::Month => time.month().into(),
            // Weeks start on Sunday. The first week has the first day of the month.
            Self::Week => {
                let first_weekday = time.date().first_of_month().weekday().to_sunday_zero_offset();
                (i16::from(time.day()) - 1 + i16::from(first_weekday)) / 7 + 1
            }
            Self::YearDay => time.day_of_year(),
            Self::MonthDay => time.day().into(),
            Self::Weekday => Weekday::to_sunday_one_offset(time.weekday()).into(),
            Self::Hour => time.hour().into(),
            Self::Minute => time.minute().into(),
            Self::Second => time.second().into(),
        }
    }
}

/// The names and valid values of a calendar field, such as `wd` or `hr`.
struct Grammar {
    scale: Scale,
    names: [&'static str; 2],
    range: std::ops::RangeInclusive<i16>,
    /// The names of a calendar field's values, such as weekdays, in order from the start of `range`.
    words: &'static [&'static str],
    /// The minimum length of an abbreviated month or weekday name.
    min_letters: usize,
    /// How error messages describe the valid values of the calendar field.
    values: &'static str,
}

const MONTHS: &[&str] = &[
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

const WEEKDAYS: &[&str] = &["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

const SCALES: [Grammar; 9] = [
    Grammar::numbers(Scale::Year, ["yr", "year"], 0..=9999, "a year: 0 to 99, or from 1970 on"),
    Grammar {
        words: MONTHS,
        min_letters: 3,
        ..Grammar::numbers(Scale::Month, ["mo", "month"], 1..=12, "a month: 1 to 12, or Jan to Dec")
    },
    Grammar::numbers(Scale::Week, ["wk", "week"], 1..=6, "a week of the month: 1 to 6"),
    Grammar::numbers(Scale::YearDay, ["yd", "yday"], 1..=366, "a day of the year: 1 to 366"),
    Grammar::numbers(Scale::MonthDay, ["md", "mday"], 1..=31, "a day of the month: 1 to 31"),
    Grammar {
        words: WEEKDAYS,
        min_letters: 2,
        ..Grammar::numbers(
            Scale::Weekday,
            ["wd", "wday"],
            1..=7,
            "a day of the week: 1 (Sunday) to 7, or Su to Sa",
        )
    },
    Grammar::numbers(Scale::Hour, ["hr", "hour"], 0..=23, "an hour: 0 to 23, or 12am to 11pm"),
    Grammar::numbers(Scale::Minute, ["min", "minute"], 0..=59, "a minute: 0 to 59"),
    Grammar::numbers(Scale::Second, ["sec", "second"], 0..=59, "a second: 0 to 59"),
];

impl Grammar {
    const fn numbers(
        scale: Scale,
        names: [&'static str; 2],
        range: std::ops::RangeInclusive<i16>,
        values: &'static str,
    ) -> Self {
        Self { scale, names, range, words: &[], min_letters: 0, values }
    }

    fn ranges(&self, text: &str) -> Result<Vec<Range>, PeriodError> {
        // Blanks separate ranges, but can surround the dash of a range.
        let joined = text.split('-').map(str::trim).collect::<Vec<_>>().join("-");
        joined.split_whitespace().map(|range| self.range(range)).collect()
    }

    fn range(&self, text: &str) -> Result<Range, PeriodError> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let value =
            |word| self.value(word).ok_or_else(|| PeriodError::new(text, format!("is not {}", self.values)));
        Ok(Range { first: value(first)?, last: value(last)? })
    }

    fn value(&self, word: &str) -> Option<i16> {
        let is_meant = |name: &&str| word.len() >= self.min_letters && name.starts_with(word);
        if let Some(index) = self.words.iter().position(is_meant) {
            return Some(self.range.start() + i16::try_from(index).ok()?);
        }

        let unit_start = word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len());
        let (digits, unit) = word.split_at(unit_start);
        let number: i16 = digits.parse().ok()?;
        let number = match (self.scale, unit, number) {
            (_, "", number) => number,
            (Scale::Hour, "am", 12) => 0,
            (Scale::Hour, "pm" | "noon", 12) => 12,
            (Scale::Hour, "am", 1..=11) => number,
            (Scale::Hour, "pm", 1..=11) => number + 12,
            _ => return None,
        };
        let is_year_before_epoch = self.scale == Scale::Year && (100..1970).contains(&number);
        if is_year_before_epoch {
            return None;
        }
        self.range.contains(&number).then_some(number)
    }
}

fn alternative(text: &str) -> Result<Alternative, PeriodError> {
    let mut scales = Alternative::new();
    let mut rest = text.trim();
    if rest.is_empty() {
        return Err(PeriodError::new(",", "lacks a value on one side"));
    }
    while !rest.is_empty() {
        let (name, behind) =
            rest.split_once('{').ok_or_else(|| PeriodError::new(rest, "is not followed by {values}"))?;
        let (values, next) =
            behind.split_once('}').ok_or_else(|| PeriodError::new(rest, "has no closing brace"))?;
        let grammar = SCALES
            .iter()
            .find(|grammar| grammar.names.contains(&name.trim()))
            .ok_or_else(|| PeriodError::new(name, "is not one of yr mo wk yd md wd hr min sec"))?;
        let ranges = grammar.ranges(values)?;
        if ranges.is_empty() {
            return Err(PeriodError::new(name, "has no values"));
        }
        match scales.iter_mut().find(|(scale, _)| *scale == grammar.scale) {
            Some((_, earlier)) => earlier.extend(ranges),
            None => scales.push((grammar.scale, ranges)),
        }
        rest = next.trim_start();
    }
    Ok(scales)
}

#[cfg(test)]
mod tests;
