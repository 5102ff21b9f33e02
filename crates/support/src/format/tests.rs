use super::*;

#[test]
fn control_characters_are_replaced() {
    let cases = [
        ("plain", "caf\u{e9} \u{2713}", "caf\u{e9} \u{2713}"),
        ("escape sequence", "a\u{1b}[2Jb", "a\u{fffd}[2Jb"),
        ("eight-bit control sequence", "a\u{9b}2J", "a\u{fffd}2J"),
        ("carriage return", "good\rbad", "good\u{fffd}bad"),
        ("tab", "a\tb", "a\u{fffd}b"),
        ("right-to-left override", "a\u{202e}b", "a\u{fffd}b"),
        ("isolate", "a\u{2066}b", "a\u{fffd}b"),
        ("line separator", "a\u{2028}b", "a\u{fffd}b"),
        ("lines", "a\nb", "a\nb"),
    ];
    for (name, text, expected) in cases {
        assert_eq!(printable(text), expected, "{name}");
    }
}

#[test]
fn control_characters_are_escaped_in_json() {
    let text = "a\u{9b}2J\u{202e}\u{1b}\"\\ \u{e9}";
    let json = printable_json(&serde_json::to_string(text).unwrap());
    assert!(!json.contains(is_control), "{json:?}");
    assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
}

#[test]
fn truncated_text_is_one_line() {
    let cases = [("fits", "a\nb", 3, "a b"), ("cut", "\u{e9}\u{e9}\u{e9}", 2, "\u{e9}\u{e9}\u{2026}")];
    for (name, text, most, expected) in cases {
        assert_eq!(truncated(text, most), expected, "{name}");
    }
}

#[test]
fn ages_have_two_units() {
    let cases = [
        (-5, "0s", "0s"),
        (59, "59s", "59s"),
        (60, "1m 0s", "1m"),
        (3_671, "1h 1m", "1h 1m"),
        (90_000, "1d 1h", "1d 1h"),
    ];
    for (seconds, expected, short) in cases {
        let now = Timestamp::from_second(seconds).unwrap();
        assert_eq!(age(now, Timestamp::UNIX_EPOCH), expected, "{seconds}");
        assert_eq!(short_age(now, Timestamp::UNIX_EPOCH), short, "{seconds}");
    }
}

#[test]
fn quantities_have_a_suitable_unit() {
    let cases = [
        (duration(0.0012), "1.2ms"),
        (duration(3.0), "3.0s"),
        (rate(0.0), "0"),
        (rate(999.0), "999"),
        (rate(1_234.0), "1.2k"),
        (rate(5.4e6), "5.4M"),
    ];
    for (formatted, expected) in cases {
        assert_eq!(formatted, expected);
    }
}

#[test]
fn numbers_of_connections_are_easy_to_read() {
    assert_eq!(connections(1204, 1_204_000), "1,204 of 1,204,000 connections");
    assert_eq!(connections(1, 1), "1 of 1 connection");
    assert_eq!(connections(9, 7), "7 of 7 connections", "the receiver can have some that have ended");
}
