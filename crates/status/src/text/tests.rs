use unicode_width::UnicodeWidthStr;

use super::*;
use crate::sample::{hostile, now, rich, routed_vip};

/// `UPDATE=1 cargo test --lib` writes the sample again after an intended change.
#[test]
fn the_text_matches_the_sample() {
    fixtures::assert_golden("crates/status/src/sample.txt", &render(&rich(), now(), Style::default()));
}

#[test]
fn an_explanation_lists_the_directors_of_a_routed_vip() {
    let mut vip = routed_vip();
    vip.directors[1].selection_match = None;
    let expected = "\
anycast is advertised by litsha21
  node      advertises  services  realservers  why
  litsha21  yes         2 of 2    same         can serve 2 of 2 services
  litsha22  no          1 of 2    unknown      litsha21 can serve 2 of 2 services, and litsha22 only 1
";
    assert_eq!(explain_routed_vip(&vip), expected);
    vip.directors.clear();
    assert!(explain_routed_vip(&vip).starts_with("anycast is advertised by no director\n"));
}

/// Only terminals name the runbooks.
fn without_runbooks(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.contains("Runbook:") && !line.contains("/runbooks/"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[test]
fn tables_are_wrapped_without_loss() {
    let whole = render(&rich(), now(), Style::default());
    for width in [1, 40, 80, 120] {
        let text = render(&rich(), now(), Style { colour: false, width: Some(width) });
        let text = without_runbooks(&text);
        assert!(text.split_whitespace().eq(whole.split_whitespace()), "{width}: {text}");
        let (_, tables) = text.split_once("\nVIPS\n").unwrap();
        let fits = |line: &str| line.width() <= width || !line.trim_start().contains(StyledWriter::GAP);
        assert!(tables.lines().all(fits), "{width}: {tables}");
    }
}

#[test]
fn colours_do_not_change_the_text() {
    let plain = render(&rich(), now(), Style::default());
    let mut coloured = render(&rich(), now(), Style { colour: true, width: None });
    assert!(coloured.contains("\x1b[1;31mdown\x1b[0m"));
    for code in ["\x1b[0m", "\x1b[32m", "\x1b[36m", "\x1b[33m", "\x1b[1;31m"] {
        coloured = coloured.replace(code, "");
    }
    assert_eq!(coloured, plain);
}

#[test]
fn control_characters_never_reach_the_terminal() {
    let text = render(&hostile(), now(), Style::default());
    let lines = text.lines().count();
    assert_eq!(lines, render(&rich(), now(), Style::default()).lines().count() + 1, "the error has a line");
    assert!(!text.contains(|c: char| c != '\n' && c.is_control()), "{text:?}");
    assert!(!text.contains('\u{202e}'));
}
