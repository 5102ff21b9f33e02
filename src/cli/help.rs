//! The first page of the help: the commands in groups, which clap cannot do by itself, and examples.

use std::fmt::Write as _;

use clap::Command;

/// Commands that are missing here appear under [`OTHERS`].
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Everyday commands",
        &[
            "status",
            "check",
            "apply",
            "rollback",
            "explain",
            "doctor",
            "realserver",
            "node",
            "vip",
            "cluster",
        ],
    ),
    ("Inspect", &["events", "connections", "history", "plan", "report"]),
    ("Run the daemon", &["run", "reload", "confirm", "alert", "log-level"]),
    ("Move from another program", &["import", "migrate", "ipvs"]),
];
const OTHERS: &str = "Other commands";
const LAST_GROUP: (&str, &[&str]) =
    ("Rare or destructive commands", &["route", "allow-apply", "cib", "release"]);

pub(super) const EXAMPLES: &str = "\
Examples:
  lvsd status --watch                         Follow the state of all services
  lvsd explain web1                           Find out why a realserver is down
  lvsd doctor                                 Find out why clients fail
  lvsd check new.toml                         Validate a file
  lvsd apply new.toml                         Switch all nodes to it
  lvsd rollback                               Undo the last change
  lvsd realserver drain web1 --keep 1 --wait  Take a realserver out of service
  lvsd realserver enable web1 --wait          Put it back
  lvsd cluster init                           Begin a cluster with this director
  lvsd vip move web lb2                       Move a VIP to another director
  lvsd node standby                           Free this director for maintenance

`lvsd COMMAND --help` and `man lvsd-COMMAND` describe each command.
The manual is in /usr/share/doc/lvsd.";

pub(super) fn with_groups(command: Command) -> Command {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let visible = || command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    let width = visible().map(|subcommand| subcommand.get_name().len()).max().unwrap_or_default();
    let has_group = |name: &str| GROUPS.iter().chain([&LAST_GROUP]).any(|(_, names)| names.contains(&name));
    let others: Vec<_> = visible().map(Command::get_name).filter(|name| !has_group(name)).collect();

    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS.into_iter().chain([(OTHERS, &others[..]), LAST_GROUP]) {
        let _ = writeln!(template, "\n{header}{title}:{header:#}");
        for subcommand in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let name = subcommand.get_name();
            let about = subcommand.get_about().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::command;

    #[test]
    fn each_command_is_listed_once_and_each_example_is_valid() {
        let help = with_groups(command()).render_help().to_string();
        for it in command().get_subcommands() {
            assert_eq!(
                help.matches(&format!("\n  {} ", it.get_name())).count(),
                usize::from(!it.is_hide_set()),
                "{it}"
            );
        }
        for (example, _) in EXAMPLES.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  ")) {
            command().try_get_matches_from(example.split(' ')).unwrap();
        }
    }

    #[test]
    fn no_line_needs_to_wrap_in_80_columns() {
        let help = with_groups(command()).term_width(0).render_help().to_string();
        let (commands, _options) = help.split_once("\nOptions:").unwrap();
        for line in commands.lines().chain(EXAMPLES.lines()) {
            assert!(line.len() <= 80, "{line}");
        }
    }
}
