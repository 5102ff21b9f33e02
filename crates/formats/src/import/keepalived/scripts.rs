//! Converts the notify scripts of VRRP transitions to VIP hooks.

use std::collections::HashMap;

use nix::unistd::User;

use super::Director;
use crate::document::Keys;
use crate::import::directive::Directive;
use crate::import::machine::Machine;
use crate::import::programs::Command;
use crate::import::words::{Role, Syntax, signs, split};

/// Each VIP hook with the keepalived directives that map to it, and the VRRP state that `notify` receives as an argument.
const HOOKS: [(&str, &[&str], &str); 2] = [
    ("on_acquire", &["notify_master", "notify"], "MASTER"),
    ("on_release", &["notify_backup", "notify", "notify_stop"], "BACKUP"),
];

/// keepalived's default user for scripts, used if the account exists and the file names no user.
const SCRIPT_USER: &str = "keepalived_script";

/// The priority that `notify` gets for each instance. All directors share one command line, so it is that of the first file.
pub(super) type Priorities = HashMap<String, String>;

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

pub(super) fn default_user() -> &'static str {
    if matches!(User::from_name(SCRIPT_USER), Ok(Some(_))) { SCRIPT_USER } else { "root" }
}

/// The programs that run when one of the instances or groups becomes master or backup.
pub(super) fn hooks(
    blocks: &[&Directive],
    director: &Director,
    machine: &Machine,
    priorities: &mut Priorities,
) -> Keys {
    let mut keys = Keys::default();
    for (key, names, state) in HOOKS {
        let of_name =
            |name| blocks.iter().filter_map(move |owner| owner.block.find(name).map(|line| (owner, line)));
        for (owner, directive) in names.iter().copied().flat_map(of_name) {
            let mut command =
                command(directive, user(Some(directive), 2, director).or_else(|| Some(default_user())));
            if directive.name() == "notify" {
                let (kind, priority) = if owner.name() == "vrrp_sync_group" {
                    ("GROUP", "0")
                } else {
                    let own = owner.block.peek("priority").map_or("100", |it| it.peek(1));
                    (
                        "INSTANCE",
                        priorities.entry(owner.peek(1).to_owned()).or_insert_with(|| own.to_owned()).as_str(),
                    )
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
    for owner in blocks {
        if let [Some(fault), Some(backup)] =
            ["notify_fault", "notify_backup"].map(|name| owner.block.peek(name))
            && (1..3).all(|index| fault.peek(index) == backup.peek(index))
        {
            fault.excuse("`on_release` also runs after a fault");
        }
    }
    keys
}
