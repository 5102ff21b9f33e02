//! Converts `vrrp_script` to monitors of the cluster, and the notify scripts of VRRP transitions to VIP hooks.

use std::time::Duration;

use nix::unistd::User;

use super::Director;
use super::syntax::time;
use crate::document::{Keys, Value};
use crate::import::directive::Directive;
use crate::import::machine::Machine;
use crate::import::monitor::{COUNTS, INTERVALS, Monitor, Pace, TIMEOUTS, limited};
use crate::import::programs::Command;
use crate::import::words::{Role, Syntax, signs, split};

/// Each VIP hook with the keepalived directives that map to it, and the VRRP state that `notify` receives as an argument.
const HOOKS: [(&str, &[&str], &str); 2] = [
    ("on_acquire", &["notify_master", "notify"], "MASTER"),
    ("on_release", &["notify_backup", "notify", "notify_stop"], "BACKUP"),
];

/// keepalived's default user for scripts, used if the account exists and the file names no user.
const SCRIPT_USER: &str = "keepalived_script";

/// Parses the command line in a directive's first argument. keepalived 2 splits it into words; version 1 passed it to a shell.
pub(super) fn command<'a>(directive: &Directive, user: Option<&'a str>) -> Command<'a> {
    let text = directive.word(1);
    if !signs(text, Syntax::Shell).any(|sign| sign.role == Role::Bare && "|&;<>$`".contains(sign.character)) {
        return Command::new(split(text, Syntax::Escapes), user);
    }
    directive.note("a shell runs this, as in keepalived 1; version 2 passed signs such as | and > to the program: check `command`");
    let shell = if text.contains("[[") || text.contains("/dev/tcp") { "/bin/bash" } else { "/bin/sh" };
    Command::new([shell, "-c", text].map(str::to_owned).into(), user)
}

/// The user named by word `index` of a directive, or else by `script_user`. A group after the user stays unread and gets a note.
pub(super) fn user<'a>(
    directive: Option<&'a Directive>,
    index: usize,
    director: &'a Director,
) -> Option<&'a str> {
    let own = directive.map(|it| it.word(index)).filter(|user| !user.is_empty());
    let general = director.global("script_user").map(|it| it.word(1));
    own.or(general)
}

fn default_user() -> &'static str {
    if matches!(User::from_name(SCRIPT_USER), Ok(Some(_))) { SCRIPT_USER } else { "root" }
}

/// The programs that run when one of the instances or groups becomes master or backup.
pub(super) fn hooks(blocks: &[&Directive], director: &Director, machine: &Machine) -> Keys {
    let mut keys = Keys::default();
    for (key, names, state) in HOOKS {
        let of_name =
            |name| blocks.iter().filter_map(move |owner| owner.block.find(name).map(|line| (owner, line)));
        for (owner, directive) in names.iter().copied().flat_map(of_name) {
            let mut command =
                command(directive, user(Some(directive), 2, director).or_else(|| Some(default_user())));
            if directive.name() == "notify" {
                let (kind, priority) = match owner.name() {
                    "vrrp_sync_group" => ("GROUP", "0"),
                    _ => ("INSTANCE", owner.block.peek("priority").map_or("100", |it| it.peek(1))),
                };
                let arguments = [kind, owner.peek(1), state, priority];
                match command.words.as_mut_slice() {
                    [_, option, script] if option == "-c" && script == directive.word(1) => {
                        script.extend(arguments.map(|argument| format!(" '{}'", argument.replace('\'', ""))));
                    }
                    _ => command.words.extend(arguments.map(str::to_owned)),
                }
            }
            if directive.name() == "notify_stop" && !keys.has(key) {
                directive.note(
                    "as `on_release`, it also runs after each failover, and when lvsd starts without the VIP",
                );
            }
            match keys.get(key) {
                None => machine.programs.set_hook(&mut keys, key, directive, &command),
                Some(first) if *first == command.hook() => {}
                Some(_) => directive.note(format!(
                    "it is not in `{key}`, since a VIP has one such program: call both from a script"
                )),
            }
        }
    }
    keys
}

/// Converts the scripts that these VRRP instances or sync groups track to monitors of the director.
pub(super) fn tracked(blocks: &[&Directive], director: &Director, machine: &Machine) -> Vec<Monitor> {
    let lines =
        blocks.iter().flat_map(|owner| owner.block.all("track_script")).flat_map(|list| list.block.iter());
    let monitor = |line: &Directive| {
        let is_named = |script: &&Directive| script.name() == "vrrp_script" && script.peek(1) == line.name();
        let Some(script) = director.tree.iter().find(is_named) else {
            line.leave_out("there is no such vrrp_script");
            return None;
        };
        let weights = [Some(line), script.block.peek("weight")];
        if weights.into_iter().flatten().any(|it| (1..4).any(|index| it.peek(index) == "reverse")) {
            for directive in [line, script] {
                directive.leave_out("with `reverse`, a failure is the good result: add the negated script to `monitor` of [cluster]");
            }
            return None;
        }
        if line.word(1) == "weight" && line.word(2) != "0" {
            line.note("the weight is left out: each script that fails on a director counts the same, and outweighs its priority");
        } else if !["", "weight"].contains(&line.peek(1)) {
            line.note("only the first script of a line is tracked");
        }
        monitor(script, director, machine)
    };
    lines.filter_map(monitor).collect()
}

fn monitor(script: &Directive, director: &Director, machine: &Machine) -> Option<Monitor> {
    script.word(1);
    let block = &script.block;
    let Some(line) = block.find("script") else {
        script.leave_out("it has no `script`");
        return None;
    };
    let command = command(line, user(block.find("user"), 1, director).or_else(|| Some(default_user())));
    let interval =
        block.find("interval").and_then(|it| time(it, &INTERVALS)).unwrap_or(Duration::from_secs(1));
    let timeout = block.find("timeout").and_then(|it| time(it, &TIMEOUTS));
    let count = |name| block.find(name).and_then(|it| Some(limited(it, it.number()?, &COUNTS))).unwrap_or(1);
    let timeout = timeout.unwrap_or_else(|| limited(script, interval, &TIMEOUTS));
    let monitor = Pace { fall: count("fall"), rise: count("rise"), ..Pace::new(interval, timeout) }
        .apply(command.monitor());
    // Detect scripts that test for keepalived itself. Compare only base names, since other scripts merely live in keepalived's directory.
    let mut names = command
        .words
        .iter()
        .skip(1)
        .flat_map(|word| word.split(' '))
        .filter_map(|path| path.rsplit('/').next());
    if names.any(|name| ["keepalived", "keepalived.service", "keepalived.pid"].contains(&name)) {
        script.leave_out(
            "it looks for keepalived, so it would fail for ever; lvsd notices the end of its own daemon",
        );
    } else if let Some(obstacle) = machine.programs.obstacle(&command) {
        script
            .leave_out(format!("{obstacle}; later, add {} to `monitor` of [cluster]", Value::from(monitor)));
    } else {
        return Some(monitor);
    }
    None
}
