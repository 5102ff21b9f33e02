//! The output of `lvsd doctor`.

use support::format::count;

use super::Style;
use super::cards::{MANUAL, write_command, write_fact};
use super::writer::{Cell, StyledWriter};
use crate::wording::Level;
use crate::{Diagnosis, Finding};

/// Lists everything, in the layout for pipes.
#[must_use]
pub fn render(Diagnosis { findings, skipped, notes, .. }: &Diagnosis, style: Style) -> String {
    let mut writer = StyledWriter::new(style);
    write_count(&mut writer, findings);
    for finding in findings {
        writer.separate();
        write_finding(&mut writer, finding);
    }
    for (title, lines) in [("not examined", skipped), ("notes", notes)] {
        if !lines.is_empty() {
            writer.title(title);
        }
        for line in lines {
            writer.indented(1, line);
        }
    }
    writer.text
}

/// Shows each finding as a card, and only counts the notes about lvsd's own settings.
#[must_use]
pub fn render_short(diagnosis: &Diagnosis, style: Style) -> String {
    let Diagnosis { findings, skipped, notes, side_effects, .. } = diagnosis;
    let mut writer = StyledWriter::new(style);
    write_count(&mut writer, findings);
    for Finding { code, object, what, effect, command, .. } in findings {
        writer.separate();
        writer.paragraph(&[
            Cell::coloured(Level::Warn, format!("[{code}]")),
            Cell::whole(&format!("{object}: {what}")),
        ]);
        write_fact(&mut writer, "Effect:", effect);
        write_command(&mut writer, command);
    }
    if !findings.is_empty() {
        writer.separate();
        writer.paragraph(&[Cell::new(format!("{MANUAL}/reference/doctor.md explains each finding."))]);
    }

    let unusual_notes = notes.iter().filter(|note| !side_effects.contains(note)).collect();
    for (title, lines) in [("not examined", Vec::from_iter(skipped)), ("notes", unusual_notes)] {
        if !lines.is_empty() {
            writer.title(title);
        }
        for line in lines {
            writer.row_with_text(&[Cell::new("-")], &[1], &Cell::whole(line));
        }
    }
    if !side_effects.is_empty() {
        writer.separate();
        let hidden = count(side_effects.len(), "note");
        writer.paragraph(&[Cell::new(format!(
            "`lvsd doctor --all` adds {hidden} about lvsd's own kernel settings."
        ))]);
    }
    writer.text
}

fn write_count(writer: &mut StyledWriter, findings: &[Finding]) {
    let cell = match findings.len() {
        0 => Cell::coloured(Level::Good, "no findings"),
        number => Cell::coloured(Level::Warn, count(number, "finding")),
    };
    writer.line(&[cell]);
}

pub(super) fn write_finding(writer: &mut StyledWriter, finding: &Finding) {
    let Finding { code, object, what, effect, command, .. } = finding;
    writer.heading(&[Cell::new(""), Cell::coloured(Level::Warn, code), Cell::new(object.to_string())]);
    writer.indented(2, what);
    writer.indented(2, format!("effect: {effect}"));
    writer.line(&[Cell::new(""), Cell::new(""), Cell::whole(&format!("# {command}"))]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;

    const TERMINAL: Style = Style { colour: false, width: Some(80) };

    #[test]
    fn a_long_command_stays_whole() {
        let command = format!("iptables -I DOCKER-USER -s {} -j ACCEPT", ["192.0.2.100"; 100].join(","));
        let findings = vec![Code::DockerDropsForwarding.finding("host", "drops", &command)];
        let diagnosis = Diagnosis { findings, ..Diagnosis::default() };
        assert!(render(&diagnosis, TERMINAL).contains(&command));
        assert!(render_short(&diagnosis, TERMINAL).contains(&command));
    }

    #[test]
    fn the_short_layout_only_counts_side_effects() {
        let side_effects = vec!["sync_threshold = 0 0".to_owned()];
        let notes = vec![side_effects[0].clone(), "port 22 is open".to_owned()];
        let diagnosis = Diagnosis { notes, side_effects, ..Diagnosis::default() };
        let expected = "no findings\n\nNOTES\n-  port 22 is open\n\n`lvsd doctor --all` adds 1 note about lvsd's own kernel settings.\n";
        assert_eq!(render_short(&diagnosis, TERMINAL), expected);
        assert!(render(&diagnosis, TERMINAL).contains("sync_threshold"));
    }
}
