//! `UPDATE=1 cargo test --lib golden` writes the files in `screens` again after an intended change.

use strum::VariantArray as _;
use unicode_width::UnicodeWidthStr;

use super::*;
use crate::explain::Subject;
use crate::sample::floating::Floating;
use crate::sample::scenario::fail;
use crate::sample::{Scenario, hostile, many, now, rich};
use crate::text::{lists, render_explanation};
use crate::{Protocol, RealserverState, Role, WithCauses};

/// The status of a pair with a witness and five services, as the command line gets it.
fn pair(scenario: Scenario, change: impl FnOnce(&mut Status)) -> Status {
    let status = scenario.with(|status| {
        status.version = "1.0.0".into();
        status.services.truncate(5);
        let witness = &mut status.cluster.as_mut().unwrap().nodes[2];
        witness.role = Role::Witness;
        witness.sync = None;
        witness.version = None;
        change(status);
    });
    WithCauses::new(&status, &scenario.events(), now()).received()
}

const fn plain(width: usize) -> Style {
    Style { colour: false, width: Some(width) }
}

fn screen(status: &Status, width: usize) -> String {
    render(status, now(), plain(width), Some(24))
}

/// The output of all commands with short tables.
fn session(status: &Status, style: Style) -> String {
    let service = Subject::of(&format!("service {}", status.services[2].name).into());
    let explained = service.and_then(|subject| {
        let explanation = status.explain(&subject, now())?;
        Some(render_explanation(status, explanation, &subject, &[], now(), style))
    });
    let outputs = [
        ("status", render(status, now(), style, Some(60))),
        ("status SERVICE", explained.unwrap_or_default()),
        ("vip list", lists::vips(status, now(), style)),
        ("node list", lists::nodes(status, now(), style)),
        ("realserver list", lists::realservers(status, now(), style)),
        ("cluster status", lists::cluster(status, now(), style)),
    ];
    outputs.map(|(command, output)| format!("$ lvsd {command}\n{output}")).join("\n")
}

fn compare(name: &str, actual: &str) {
    fixtures::assert_golden(&format!("crates/status/src/text/screens/{name}.txt"), actual);
}

/// Only the released first line, commands and paths may be wider than the terminal.
#[track_caller]
fn assert_fits(text: &str, width: usize) {
    for line in text.lines().skip(1).filter(|line| !line.starts_with("  Next:") && !line.starts_with("    /"))
    {
        assert!(line.width() <= width && !line.ends_with(' '), "{width}: {line:?} in\n{text}");
    }
}

fn height(text: &str, width: usize) -> usize {
    text.lines().map(|line| line.width().div_ceil(width).max(1)).sum()
}

#[test]
fn six_states_match_their_golden_screens() {
    for (name, scenario) in [
        ("healthy", Scenario::Healthy),
        ("realserver-down", Scenario::RealserverDown),
        ("persistent-drain", Scenario::PersistentDrain),
        ("director-dead", Scenario::DirectorDead),
        ("cut-off", Scenario::CutOff),
        ("no-quorum", Scenario::NoQuorum),
    ] {
        let status = pair(scenario, |_| {});
        for width in [80, 120] {
            compare(&format!("{name}-{width}"), &screen(&status, width));
            assert!(height(&screen(&status, width), width) < 24, "{name} at {width}");
        }
        for width in 40..=120 {
            assert_fits(&screen(&status, width), width);
        }
        let full = crate::text::render(&status, now(), Style::default());
        assert_eq!(screen(&status, 80).lines().next(), full.lines().next());
    }
}

#[test]
fn six_states_of_a_floating_address_match_their_golden_screens() {
    for state in Floating::VARIANTS {
        let status = WithCauses::new(&state.status(), &[], now()).received();
        compare(&format!("floating-{}-80", <&str>::from(state)), &screen(&status, 80));
        for width in 40..=120 {
            assert_fits(&screen(&status, width), width);
        }
    }
}

#[test]
fn the_lists_of_an_earlier_daemon_match_their_golden_screen() {
    compare("lists-without-causes-80", &session(&rich(), plain(80)));
}

#[test]
fn long_names_and_ipv6_match_their_golden_screen() {
    let status = pair(Scenario::Healthy, |status| {
        status.vips[0].addresses.insert(0, "2001:db8:1234:5678:9abc:def0:1234:5678/64".parse().unwrap());
        status.services[0].address = "[2001:db8:1234:5678:9abc:def0:1234:5678]:443, 192.0.2.10:443".into();
        status.services[2].name = "payments-gateway-for-partners-in-europe-and-africa-production".into();
        fail(&mut status.services[2], 0);
    });
    for width in [40, 80] {
        compare(&format!("long-names-{width}"), &screen(&status, width));
    }
    assert_fits(&screen(&status, 80), 80);
}

#[test]
fn a_healthy_pair_leaves_room_for_the_prompt() {
    let text = screen(&pair(Scenario::Healthy, |_| {}), 80);
    assert!(height(&text, 80) < 24, "{text}");
    assert_eq!(text.matches(" 5/5 ").count(), 5, "{text}");
}

#[test]
fn the_worst_of_hundreds_of_services_fill_the_screen() {
    let status = pair(Scenario::Healthy, |status| {
        status.services = vec![status.services[0].clone(); 300];
        for (number, service) in status.services.iter_mut().enumerate() {
            service.name = format!("s{number}");
        }
        fail(&mut status.services[299], 0);
    });
    let text = render(&status, now(), plain(80), Some(40));
    assert_eq!(height(&text, 80), 39, "{text}");
    let (_, services) = text.split_once("\nSERVICE ").unwrap();
    assert!(services.lines().nth(1).unwrap().starts_with("s299 "), "{text}");
    let omitted = 300 - services.matches(" tcp ").count();
    assert!(text.contains(&format!("and {omitted} more services, all up")), "{text}");
    assert_eq!(render(&status, now(), plain(80), None).matches(" tcp ").count(), 300);
}

#[test]
fn omitted_causes_are_counted() {
    let status = Status { cluster: None, findings: Vec::new(), ..many(150, 1, RealserverState::Down) };
    let status = WithCauses::new(&status, &[], now()).received();
    assert_eq!(status.causes_omitted, Some(50));
    let text = screen(&status, 80);
    let omitted = 150 - text.matches("Next:").count();
    assert!(text.contains(&format!("\nand {omitted} more causes: ")) && height(&text, 80) < 24, "{text}");
}

#[test]
fn tables_without_rows_are_left_out() {
    let witness = pair(Scenario::Healthy, |status| {
        status.node = "lb3".into();
        status.services.clear();
    });
    let standalone = pair(Scenario::Healthy, |status| status.cluster = None);
    for (status, heading) in [(witness, "SERVICE"), (standalone, "NODE")] {
        let text = screen(&status, 80);
        assert!(text.contains("\nVIP ") && !text.contains(heading) && !text.contains("\n\n\n"), "{text}");
    }
}

#[test]
fn a_long_command_stays_on_one_line() {
    let mut status = rich();
    status.problems[0].command = format!("echo {}'two  spaces'", "word ".repeat(200));
    assert!(screen(&status, 40).contains(&status.problems[0].command));
}

#[test]
fn colours_are_the_only_control_characters_and_move_nothing() {
    let colours = regex::Regex::new("\x1b\\[[0-9;]+m").unwrap();
    for status in [hostile(), WithCauses::new(&hostile(), &[], now()).received(), rich()] {
        for width in [0, 1, 20, 80] {
            let text = session(&status, plain(width));
            assert!(!text.contains(|c: char| (c != '\n' && c.is_control()) || c == '\u{202e}'), "{text:?}");
            let coloured = session(&status, Style { colour: true, ..plain(width) });
            assert_ne!(coloured, text);
            assert_eq!(colours.replace_all(&coloured, ""), text);
        }
    }
}

#[test]
fn findings_do_not_hide_a_drain() {
    let status =
        pair(Scenario::PersistentDrain, |status| status.findings = vec![rich().findings.remove(0); 3]);
    let text = screen(&status, 80);
    assert!(text.contains("media2 is draining") && text.contains("3 findings (backup_only)"), "{text}");
}

#[test]
fn a_realserver_that_is_up_shows_its_udp_flows_and_its_remarks() {
    let status = pair(Scenario::Healthy, |status| {
        status.services[0].protocol = Protocol::Udp.into();
        let realserver = &mut status.services[0].realservers[0];
        realserver.active = 0;
        realserver.inactive = 777;
        realserver.reason.push_str("; it is full");
    });
    let text = lists::realservers(&status, now(), Style::default());
    let row = text.lines().nth(1).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(row.ends_with(" 777 2/2 777 its checks pass; it is full"), "{row}");
    assert_eq!(text.matches("its checks pass").count(), 1);
}
