//! The commands and options of each release keep working.

use fixtures::releases::{Facts, KERNEL_ONLY, LOCAL, assert_still_true};

use super::command;

#[test]
fn compatibility_facts_are_still_true() {
    assert_still_true("commands.txt", "", command_facts(&command(), "lvsd"));
}

#[test]
fn each_former_default_has_an_option() {
    for action in ["drain", "disable", "enable"] {
        command().try_get_matches_from(["lvsd", "realserver", action, "web", "rs1", LOCAL]).unwrap();
    }
    command().try_get_matches_from(["lvsd", "plan", KERNEL_ONLY]).unwrap();
}

/// The arguments of a command and of its subcommands, hidden ones too.
fn command_facts(command: &clap::Command, name: &str) -> Facts {
    let mut facts = Facts::from([name.to_owned()]);
    for argument in command.get_arguments() {
        let long =
            argument.get_long_and_visible_aliases().into_iter().flatten().map(|long| format!("--{long}"));
        let short =
            argument.get_short_and_visible_aliases().into_iter().flatten().map(|short| format!("-{short}"));
        let position = argument.get_index().map(|index| format!("ARGUMENT{index}"));
        let takes_value = argument.get_action().takes_values();
        for option in long.chain(short).chain(position) {
            facts.insert(format!("{name} {option}{}", if takes_value { " VALUE" } else { "" }));
            facts.extend(
                argument.get_possible_values().iter().map(|it| format!("{name} {option} {}", it.get_name())),
            );
            let defaults = argument.get_default_values().iter();
            facts.extend(defaults.map(|it| format!("{name} {option} is {} by default", it.display())));
            if !argument.is_required_set() {
                facts.insert(format!("{name} works without {option}"));
            }
        }
    }
    let required = command.get_positionals().filter(|argument| argument.is_required_set()).count();
    let accepted = required..=command.get_positionals().count();
    facts.extend(accepted.map(|count| format!("{name} works with {count} arguments")));
    for subcommand in command.get_subcommands() {
        facts.extend(command_facts(subcommand, &format!("{name} {}", subcommand.get_name())));
    }
    facts
}
