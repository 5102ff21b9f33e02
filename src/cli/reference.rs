//! Generates `docs/reference/options.md` from the help of all commands.

use std::fmt::Write as _;

use clap::Command;

const INTRODUCTION: &str = "\
# All options

This page is generated from the program: it has the text of `lvsd COMMAND --help` for each command. [Commands](commands.md) explains what
they do, and has their exit statuses.
";

/// The width of a block that the site shows without scrolling, in columns.
const WIDTH: usize = 80;

fn write_subcommands(page: &mut String, parent: &Command) {
    let mut commands: Vec<_> =
        parent.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help").collect();
    commands.sort_by_key(|it| it.get_name());
    for command in commands {
        let name = command.get_bin_name().unwrap();
        let level = "#".repeat(name.split(' ').count());
        let help = command.clone().term_width(WIDTH).render_long_help().to_string();
        writeln!(page, "\n{level} `{name}`\n\n```text").unwrap();
        for line in help.trim_end().lines() {
            writeln!(page, "{}", line.trim_end()).unwrap();
        }
        writeln!(page, "```").unwrap();
        write_subcommands(page, command);
    }
}

#[test]
fn the_reference_has_the_help_of_each_command() {
    let mut page = INTRODUCTION.to_owned();
    write_subcommands(&mut page, &super::command());
    fixtures::assert_golden("docs/reference/options.md", &page);
}
