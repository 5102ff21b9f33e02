//! Quotes, escapes, comments and continued lines, as the other programs read them.

use std::iter::Peekable;

use config::text;

use super::source::Location;

/// The rules of a program for quotes and backslashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    /// Only double quotes, as in most lines of keepalived (`alloc_strvec`) and ldirectord.
    Plain,
    /// Both quotes and the escapes of C, as in commands of keepalived (`alloc_strvec_quoted_escaped`).
    Escapes,
    /// Quoting as in Perl's `quotewords`, which mon uses.
    Perl,
    /// Quoting as in the POSIX Shell Command Language, section 2.2.
    Shell,
}

impl Syntax {
    /// Whether a backslash within `quote` escapes the character after it.
    fn escapes(self, quote: Option<char>, next: char) -> bool {
        match (self, quote) {
            (Self::Plain, None) => "#!".contains(next),
            (Self::Plain, _) | (Self::Perl | Self::Shell, Some('\'')) => false,
            (Self::Shell, Some(_)) => "$`\"\\".contains(next),
            _ => true,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Bare,
    /// The character is inside quotes of the given kind.
    Quoted(char),
    /// The character is escaped by a backslash. The backslash itself yields no `Sign`.
    Escaped,
    /// An opening or closing quotation mark.
    Mark,
}

/// A character of a line, with its quoting state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sign {
    /// The character's byte offset in its line.
    pub(super) offset: usize,
    pub(super) character: char,
    pub(super) role: Role,
}

pub(super) fn signs(line: &str, syntax: Syntax) -> impl Iterator<Item = Sign> {
    let mut characters = line.char_indices().peekable();
    let mut quote = None;
    std::iter::from_fn(move || {
        let (offset, character) = characters.next()?;
        if character == '\\'
            && let Some((_, character)) = characters.next_if(|(_, next)| syntax.escapes(quote, *next))
        {
            return Some(Sign { offset, character, role: Role::Escaped });
        }
        let opens = character == '"' || (character == '\'' && syntax != Syntax::Plain);
        let role = match quote {
            Some(open) if open == character => {
                quote = None;
                Role::Mark
            }
            Some(open) => Role::Quoted(open),
            None if opens => {
                quote = Some(character);
                Role::Mark
            }
            None => Role::Bare,
        };
        Some(Sign { offset, character, role })
    })
}

/// Whether every quote in the line is closed.
pub(super) fn is_balanced(line: &str, syntax: Syntax) -> bool {
    signs(line, syntax).filter(|sign| sign.role == Role::Mark).count() % 2 == 0
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Word {
    pub(super) text: String,
    /// Whether the word contains quotes or escapes, and so cannot be a syntax token such as `{`.
    pub(super) is_quoted: bool,
}

/// Splits a line at white space outside quotes.
pub(super) fn words(line: &str, syntax: Syntax) -> Vec<Word> {
    let mut words = Vec::new();
    let mut current: Option<Word> = None;
    let mut signs = signs(line, syntax).peekable();
    while let Some(Sign { character, role, .. }) = signs.next() {
        if role == Role::Bare && character.is_whitespace() {
            words.extend(current.take());
            continue;
        }
        let word = current.get_or_insert_default();
        word.is_quoted |= role != Role::Bare;
        match role {
            Role::Mark => {}
            Role::Escaped if syntax == Syntax::Escapes => {
                word.text.push_str(&text::from_bytes(&unescape(character, &mut signs)));
            }
            _ => word.text.push(character),
        }
    }
    words.extend(current);

    // Decode again, because several byte escapes can form one UTF-8 character.
    for word in words.iter_mut().filter(|word| word.is_quoted && !word.text.is_ascii()) {
        word.text = text::from_bytes(&text::to_bytes(&word.text)).into_owned();
    }
    words
}

/// Like [`words`], but returns only the text of each word.
pub(super) fn split(line: &str, syntax: Syntax) -> Vec<String> {
    words(line, syntax).into_iter().map(|word| word.text).collect()
}

/// Decodes a C escape sequence. `first` is the character after the backslash.
fn unescape(first: char, rest: &mut Peekable<impl Iterator<Item = Sign>>) -> Vec<u8> {
    const CONTROLS: [(char, u8); 8] =
        [('a', 7), ('b', 8), ('t', 9), ('n', 10), ('v', 11), ('f', 12), ('r', 13), ('E', 27)];
    let mut take_digits = |radix, count| {
        let is_digit = |sign: &Sign| sign.role != Role::Escaped && sign.character.is_digit(radix);
        std::iter::from_fn(|| rest.next_if(is_digit))
            .take(count)
            .map(|sign| sign.character)
            .collect::<String>()
    };
    let byte = match first {
        'x' => u8::from_str_radix(&take_digits(16, 2), 16).ok(),
        '0'..='3' => u8::from_str_radix(&format!("{first}{}", take_digits(8, 2)), 8).ok(),
        _ => CONTROLS.iter().find(|(name, _)| *name == first).map(|(_, byte)| *byte),
    };
    byte.map_or_else(|| text::to_bytes(first.encode_utf8(&mut [0; 4])), |byte| vec![byte])
}

/// Removes a comment, which begins with one of the `marks` outside quotes. In shell syntax, the mark must start a word.
pub(super) fn without_comment<'a>(line: &'a str, marks: &[char], syntax: Syntax) -> &'a str {
    if !line.contains(marks) {
        return line;
    }
    let comments =
        signs(line, syntax).filter(|sign| sign.role == Role::Bare && marks.contains(&sign.character));
    let mut texts = comments.filter_map(|sign| line.get(..sign.offset));
    let begins_word = |before: &&str| before.is_empty() || before.ends_with([' ', '\t', ';']);
    texts.find(|before| syntax != Syntax::Shell || begins_word(before)).unwrap_or(line)
}

/// Whether the name of a variable can have this character.
pub(super) fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

/// Whether a variable can have this name.
pub(super) fn is_identifier(name: &str) -> bool {
    !name.is_empty() && name.chars().all(is_name_character)
}

/// Groups backslash-continued lines into logical lines, and strips the trailing backslashes.
pub(super) fn continued<'a>(
    lines: impl Iterator<Item = (Location, &'a str)>,
) -> Vec<(Location, Vec<&'a str>)> {
    let mut groups: Vec<(Location, Vec<&str>)> = Vec::new();
    let mut continues = false;
    for (at, line) in lines {
        let before_backslash = line.trim_end().strip_suffix('\\');
        let part = before_backslash.unwrap_or(line);
        if continues && let Some((_, parts)) = groups.last_mut() {
            parts.push(part);
        } else {
            groups.push((at, vec![part]));
        }
        continues = before_backslash.is_some();
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_program_has_its_own_quotes_and_escapes() {
        let line = r#"a 'b c\d' "e\f\"" g\ h"#;
        assert_eq!(split(line, Syntax::Shell), ["a", r"b c\d", r#"e\f""#, "g h"]);
        assert_eq!(split(line, Syntax::Perl), ["a", r"b c\d", "ef\"", "g h"]);
        assert_eq!(split(line, Syntax::Escapes), ["a", "b cd", "e\u{c}\"", "g h"]);
        assert_eq!(split(r#"it's "a\d b" \#1 """#, Syntax::Plain), ["it's", r"a\d b", "#1", ""]);
        assert_eq!(split(r"\xc3\251t\351", Syntax::Escapes), [text::from_bytes(b"\xc3\xa9t\xe9")]);
    }

    #[test]
    fn comments_begin_outside_quotes() {
        assert_eq!(without_comment(r#"a "b#" \# c! d"#, &['#', '!'], Syntax::Plain), r#"a "b#" \# c"#);
        assert_eq!(without_comment("a $# '#' b#c # d", &['#'], Syntax::Shell), "a $# '#' b#c ");
    }
}
