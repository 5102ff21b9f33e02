//! Monitors of the types `process`, `systemd` and `link`, which check the director itself.

use std::env::split_paths;

use healthcheck::Check;
use healthcheck::child::SEARCH_PATH;

use crate::reading::section::Section;
use crate::reading::value;
use crate::report::Reported;

/// The longest name of a file, and of a unit.
const MAX_NAME: usize = 255;

/// Programs that search `/proc` for a process.
const PROCESS_FINDERS: [&str; 4] = ["killall", "pgrep", "pidof", "pkill"];

pub(super) fn process(section: &Section<'_>) -> Result<String, Reported> {
    const HELP: &str =
        "write { type = \"process\", name = \"haproxy\" }, with the name that `ps -e` shows, without a path";
    section.required("name", HELP, |value| {
        value::text_if(value, "the name of a process", HELP, |text| {
            (1..=MAX_NAME).contains(&text.len()) && !text.starts_with('/') && !text.contains(char::is_control)
        })
    })
}

pub(super) fn unit(section: &Section<'_>) -> Result<String, Reported> {
    const HELP: &str =
        "write { type = \"systemd\", unit = \"haproxy\" }, with one name that `systemctl list-units` shows";
    if !section.directory.is_witness && !has_systemctl(SEARCH_PATH) {
        let what = "this monitor always fails here, because systemctl is not installed";
        section.problems.warn(section.span, what, "use type = \"process\", or check the program's port");
    }
    section.required("unit", HELP, |value| {
        value::text_if(value, "the name of a unit", HELP, |text| {
            // `systemctl show` takes a number for a job.
            text.len() <= MAX_NAME
                && !text.bytes().all(|byte| byte.is_ascii_digit())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":-_.\\@".contains(&byte))
        })
    })
}

pub(super) fn link(section: &Section<'_>) -> Result<String, Reported> {
    const HELP: &str = "write { type = \"link\", interface = \"eth1\" }";
    Ok(section.required("interface", HELP, value::interface)?.to_string())
}

fn has_systemctl(search_path: &str) -> bool {
    split_paths(search_path).any(|directory| directory.join("systemctl").exists())
}

/// Warns about a monitor program that looks for processes which `ProtectProc=invisible` hides from its user.
pub(super) fn warn_of_hidden_processes(section: &Section<'_>, check: &Check) {
    let Check::Exec(exec) = check else { return };
    if section.get("user").is_some() || section.directory.is_witness {
        return;
    }

    let mut paths = Vec::from_iter(exec.program.to_str());
    let is_shell = ["sh", "bash", "dash"].iter().any(|shell| exec.program.ends_with(shell));
    if is_shell {
        let commands = exec.arguments.iter().flat_map(|script| script.split([';', '|', '&', '(', '`']));
        paths.extend(commands.filter_map(|command| command.split_whitespace().next()));
    }

    let mut programs = paths.iter().filter_map(|path| path.rsplit('/').next());
    if let Some(program) = programs.find(|program| PROCESS_FINDERS.contains(program)) {
        let what = format!("under lvsd.service, {program} does not see the processes of other users");
        let help = "use { type = \"process\", name = \"NAME\" }, or add user = \"root\"";
        section.problems.warn(section.span, &what, help);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemctl_is_searched_in_each_directory() {
        let directory = tempfile::tempdir().unwrap();
        let search_path = format!("/nonexistent:{}", directory.path().display());
        assert!(!has_systemctl(&search_path));
        std::fs::write(directory.path().join("systemctl"), "").unwrap();
        assert!(has_systemctl(&search_path));
    }
}
