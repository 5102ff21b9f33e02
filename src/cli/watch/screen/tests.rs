use lvsd::status::sample::{Scenario, before, hostile, many, now, rich};
use lvsd::status::{RealserverState, WithCauses};
use lvsd::support::events::{Events, Kind};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer;

use super::*;

fn screen(status: Status) -> Screen {
    let events = Events::default();
    events.record(Kind::RealserverDown, "http/litstat2", "no answer within 3s", "http");
    let mut screen = Screen::default();
    screen.on_answer(Ok(Answer { status, events: events.latest(usize::MAX) }));
    screen
}

fn lines(screen: &Screen, width: u16, height: u16) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| screen.draw(frame, now())).unwrap();
    let cells = terminal.backend().buffer().content();
    let line = |line: &[buffer::Cell]| line.iter().map(buffer::Cell::symbol).collect::<String>();
    cells.chunks(width.into()).map(|cells| line(cells).trim_end().to_owned()).collect()
}

fn press(screen: &mut Screen, keys: &[KeyCode]) {
    for &key in keys {
        assert_eq!(screen.on_key(key.into()), ControlFlow::Continue(()), "{key}");
    }
}

fn type_text(screen: &mut Screen, text: &str) {
    press(screen, &text.chars().map(KeyCode::Char).collect::<Vec<_>>());
}

#[track_caller]
fn assert_contains(lines: &[String], part: &str) {
    assert!(lines.iter().any(|line| line.contains(part)), "{part}:\n{}", lines.join("\n"));
}

#[test]
fn everything_is_on_a_large_screen() {
    let mut screen = screen(rich());
    let mut busier = rich();
    busier.services[0].traffic.connections_per_second *= 2.0;
    screen.on_answer(Ok(Answer { status: busier, events: screen.events.clone() }));
    let lines = lines(&screen, 130, 45);
    assert!(lines[0].starts_with("CRITICAL(1)  litsha21  lvsd 0.1.0  quorate  4.9k conn/s"), "{}", lines[0]);
    for part in [
        "service imap  4m  nobody serves it",
        "file on litsha22  4m  lvsd refused the changed file",
        "node litsha23",
        "vip anycast",
        "service https up",
        "2.5k \u{2584}\u{2588}",
        "  litstat2",
        "http/litstat2  no answer within 3s",
        KEYS,
    ] {
        assert_contains(&lines, part);
    }
}

fn words(lines: &[String]) -> String {
    lines.iter().flat_map(|line| line.split_whitespace()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_sentence_about_clients_precedes_each_whole_cause() {
    let status = WithCauses::new(&Scenario::NoQuorum.status(), &[], now()).received();
    assert!(status.problems.len() > 1);
    let effect = status.causes.as_ref().unwrap()[0].effect.clone();
    let lines = lines(&screen(status), 80, 24);
    assert!(lines[1].starts_with("No service is served"), "{lines:?}");
    assert!(lines[2].starts_with("No quorum") && words(&lines).contains(&effect), "{lines:?}");
}

#[test]
fn the_load_of_directors_that_are_not_heard_is_unknown() {
    let lines = lines(&screen(Scenario::NoQuorum.status()), 130, 60);
    assert!(!lines[0].contains("conn/s"), "{}", lines[0]);
    for name in ["node lb1 ", "service https "] {
        assert!(lines.iter().any(|line| line.starts_with(name) && line.contains(" - ?")), "{lines:#?}");
    }
}

#[test]
fn each_selected_row_is_visible_with_its_whole_reason() {
    let status = rich();
    let mut screen = screen(status.clone());
    for object in screen.objects.clone() {
        let reason = status.explain(&object, now()).unwrap().reason;
        let lines = lines(&screen, 80, 24);
        assert_contains(&lines, &screen.title(&object));
        assert!(words(&lines).contains(&reason), "{reason}: {lines:#?}");
        press(&mut screen, &[KeyCode::Down]);
    }
}

#[test]
fn keys_select_filter_and_explain() {
    let mut screen = screen(rich());
    type_text(&mut screen, "/mail2 down");
    assert_contains(&lines(&screen, 80, 24), "filter: mail2 down");
    press(&mut screen, &[KeyCode::Enter, KeyCode::Down]);
    assert_eq!(screen.objects.iter().map(ToString::to_string).collect::<Vec<_>>(), ["realserver imap/mail2"]);

    press(&mut screen, &[KeyCode::Enter]);
    assert_contains(&lines(&screen, 80, 24), "realserver imap/mail2  down  for");
    press(&mut screen, &[KeyCode::Down]);
    assert_contains(&lines(&screen, 80, 24), "3 checks failed");
    assert!(!lines(&screen, 80, 24).concat().contains("realserver imap/mail2  down  for"), "it has scrolled");

    // The selected object stays selected when others appear.
    press(&mut screen, &[KeyCode::Esc, KeyCode::Esc]);
    assert!(screen.objects.len() > 10);
    assert_eq!(screen.objects[screen.selected].name, "imap/mail2");
    press(&mut screen, &[KeyCode::Home, KeyCode::PageUp]);
    assert_eq!(screen.selected, 0);
    assert_eq!(screen.on_key(KeyCode::Char('q').into()), ControlFlow::Break(()));
}

#[test]
fn the_last_status_stays_while_the_daemon_does_not_answer() {
    let mut screen = screen(Status { generated_at: before(60), ..rich() });
    screen.on_answer(Err(anyhow::anyhow!("no daemon answers")));
    let lines = lines(&screen, 130, 30);
    assert_contains(&lines, "conn/s  1m 0s ago");
    assert_contains(&lines, "vip web");
    assert_eq!(lines[29], "no daemon answers");
}

#[test]
fn every_size_works_with_every_text() {
    for status in [rich(), hostile(), many(1_000, 10, RealserverState::Down)] {
        let mut screen = screen(status);
        for explained in [false, true] {
            if explained {
                press(&mut screen, &[KeyCode::End, KeyCode::Enter]);
            }
            for (width, height) in [(1, 1), (3, 2), (20, 5), (80, 24), (300, 100)] {
                let text = lines(&screen, width, height).concat();
                assert!(!text.contains(|c: char| c.is_control() || c == '\u{202e}'), "{text:?}");
            }
        }
    }
}
