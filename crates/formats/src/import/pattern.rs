//! Regular expressions of Perl and PCRE as `contains` or `matches`.

use config::text;
use regex_syntax::ParserBuilder;

const CLASSES: [&str; 3] = [r"\w", r"\d", r"\s"];

/// Converts a Perl pattern to an equivalent `contains` or `matches` key and value. `flags` are inline flags, as in `(?FLAGS)`.
pub(super) fn convert(pattern: &str, flags: &str) -> Result<(&'static str, String), String> {
    let is_special = |character: char| r"\.+*?()|[]{}^$".contains(character) || text::is_raw(character);
    if !pattern.contains(is_special) && !flags.contains(['i', 'x']) {
        return Ok(("contains", pattern.to_owned()));
    }

    let sets_multiline =
        |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'm');
    let is_multiline = flags.contains('m') || pattern.split("(?").skip(1).any(sets_multiline);
    let expression = translate(&text::to_bytes(pattern), is_multiline);
    // Perl compares bytes. In Unicode mode, `.` would not match a letter of a page in Latin-1.
    let means_bytes = [".", "[^", r"\S", r"\W", r"\D", r"\x"].iter().any(|part| expression.contains(part));
    let flags = format!("{flags}{}", if means_bytes { "-u" } else { "" });
    let expression = if flags.is_empty() { expression } else { format!("(?{flags}){expression}") };

    // Only parse the expression: compiling it for each realserver would take much longer.
    match ParserBuilder::new().utf8(false).build().parse(&expression) {
        Ok(_) => Ok(("matches", expression)),
        Err(error) => Err(error.to_string().rsplit("error: ").next().unwrap_or_default().trim().to_owned()),
    }
}

/// Rewrites the Perl syntax that has a different meaning in the crate `regex`. Source: perlre(1).
fn translate(mut pattern: &[u8], is_multiline: bool) -> String {
    let mut result = String::new();
    let mut in_class = false;
    let mut is_quoted = false;
    while let Some((&byte, rest)) = pattern.split_first() {
        let (text, length) = match pattern {
            [b'\\', b'E' | b'Q', ..] => {
                is_quoted = rest.starts_with(b"Q");
                (String::new(), 2)
            }
            _ if is_quoted || !byte.is_ascii() => (literal(byte), 1),
            [b'\\', b'Z', ..] => (r"\n?\z".to_owned(), 2),
            [b'\\', b'e', ..] => (r"\x1B".to_owned(), 2),
            [b'\\', b'h', ..] => (r"[\t\x20]".to_owned(), 2),
            [b'\\', b'R', ..] => (r"(?:\r\n|\r|\n)".to_owned(), 2),
            [b'\\', next, ..] if next.is_ascii_alphanumeric() || *next == b' ' => {
                (format!("\\{}", char::from(*next)), 2)
            }
            [b'\\', next, ..] => (literal(*next), 2),
            // A POSIX class such as `[:alpha:]` is copied as a whole.
            [b'[', b':', ..] if in_class => {
                let length = pattern.iter().take(12).position(|byte| *byte == b']').map_or(1, |end| end + 1);
                (String::from_utf8_lossy(pattern.get(..length).unwrap_or_default()).into_owned(), length)
            }
            [b'[' | b'&' | b'~', ..] if in_class => (literal(byte), 1),
            // A `-` next to `\w`, `\d` or `\s` is literal, because a class cannot be the endpoint of a range.
            [b'-', ..]
                if in_class
                    && CLASSES
                        .iter()
                        .any(|class| result.ends_with(class) || rest.starts_with(class.as_bytes())) =>
            {
                (literal(byte), 1)
            }
            // A `]` at the start of a character class is literal.
            [b'[', ..] => {
                in_class = true;
                match rest {
                    [b']', ..] => (r"[\]".to_owned(), 2),
                    [b'^', b']', ..] => (r"[^\]".to_owned(), 3),
                    _ => ("[".to_owned(), 1),
                }
            }
            [b'$', ..] if !in_class && !is_multiline => (r"\n?$".to_owned(), 1),
            [b'{', ..] if !is_repetition(rest) && !result.ends_with(r"\x") => (literal(byte), 1),
            _ => {
                if byte == b']' {
                    in_class = false;
                }
                (char::from(byte).to_string(), 1)
            }
        };
        result.push_str(&text);
        pattern = pattern.get(length..).unwrap_or_default();
    }
    result
}

fn literal(byte: u8) -> String {
    if byte.is_ascii() { regex::escape(&char::from(byte).to_string()) } else { format!(r"\x{byte:02X}") }
}

/// Whether the text after `{` is a repetition count such as `2,3}`. Other braces are literal, for example in patterns for JSON.
fn is_repetition(rest: &[u8]) -> bool {
    let mut after_numbers = rest.iter().skip_while(|byte| byte.is_ascii_digit() || **byte == b',');
    rest.first().is_some_and(u8::is_ascii_digit) && after_numbers.next() == Some(&b'}')
}

#[cfg(test)]
mod tests {
    use regex::bytes::Regex;

    use super::*;

    #[test]
    fn an_expression_finds_what_perl_finds() {
        // (pattern, flags, a page that Perl finds, one that it does not)
        let table: [(&[u8], _, &[u8], &[u8]); 13] = [
            (br"^[\w-.]+$", "", b"a-b.c", b"a b"),
            (b"^OK$", "", b"OK\n", b"OK\n\n"),
            (b"^OK$|^UP\\Z", "", b"UP\n", b"UPS"),
            (b"^OK$", "m", b"a\nOK\nb", b"a\nOK b"),
            (b"ok", "i", b"OK", b"KO"),
            (b"Pr\xeat", "", b"Pr\xeat", b"Pr\xc3\xaat"),
            (b"Pr\xc3\xaat.", "", b"Pr\xc3\xaat!", b"Pr\xeat!"),
            (b"Caf. open", "", b"Caf\xe9 open", b"Caf open"),
            (br#"{"up":\s*[1-9]{1,2}}"#, "", br#"{"up": 12}"#, br#"{"up": 123}"#),
            (br"\<b\>OK\<\/b\>", "", b"<b>OK</b>", b"b OK /b"),
            (br"\Q1+1 ($)\E=\d", "", b"1+1 ($)=2", b"11 =2"),
            (br"^[][$[:digit:]]+\$", "", b"[1]$$", b"a$"),
            (br"a\h+b", "", b"a \tb", b"a\nb"),
        ];
        for (pattern, flags, found, other) in table {
            let (key, expression) = convert(&text::from_bytes(pattern), flags).unwrap();
            let regex = Regex::new(&expression).unwrap();
            assert!(key == "matches" && regex.is_match(found) && !regex.is_match(other), "{expression}");
        }
    }

    #[test]
    fn text_stays_text_and_look_around_is_refused() {
        assert_eq!(convert("all up - pr\u{ea}t", ""), Ok(("contains", "all up - pr\u{ea}t".to_owned())));
        assert!(convert("^(?!.*maintenance)", "").unwrap_err().contains("look-around"));
    }
}
