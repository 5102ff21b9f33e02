//! Converts the notify scripts of VRRP transitions to VIP hooks.

use std::collections::HashMap;
use std::sync::LazyLock;

use nix::unistd::User;

use super::{Director, instance};
use crate::document::Keys;
use crate::import::directive::Directive;
use crate::import::machine::Machine;
use crate::import::programs::Command;
use crate::import::words::{Role, Syntax, signs, split};

/// Each VIP hook with the keepalived directives that map to it, and the VRRP state that `notify` receives as an argument.
const HOOKS: [(&str, &[&str], &str); 4] = [
    ("on_acquire", &["notify_master", "notify"], "MASTER"),
    ("on_release", &["notify_backup", "notify"], "BACKUP"),
    ("on_fault", &["notify_fault", "notify"], "FAULT"),
    ("on_stop", &["notify_stop", "notify"], "STOP"),
];

/// keepalived's default user for scripts, used if the account exists and the file names no user.
const SCRIPT_USER: &str = "keepalived_script";

static HAS_SCRIPT_USER: LazyLock<bool> =
    LazyLock::new(|| matches!(User::from_name(SCRIPT_USER), Ok(Some(_))));

/// The priority that `notify` gets for each instance. All directors share one command line, so it is that of the first file.
pub(super) type Priorities = HashMap<String, String>;

/// Parses the command line in a directive's first argument. keepalived 2 splits it into words; version 1 passed it to a shell.
pub(super) fn command<'a>(directive: &Directive, user: &'a str) -> Command<'a> {
    command_with(directive, &[], user)
}

/// Like [`command`], with further arguments.
fn command_with<'a>(directive: &Directive, arguments: &[&str], user: &'a str) -> Command<'a> {
    let text = directive.word(1);
    let Some(mut script) = shell_script(text) else {
        let mut words = split(text, Syntax::Escapes);
        words.extend(arguments.iter().copied().map(str::to_owned));
        return Command::new(words, Some(user));
    };
    directive.note(
        "a shell runs this, as in keepalived 1, and only its last command decides; version 2 passed signs such as |, & and $ to the \
         program: put them in quotes if they belong to an argument",
    );
    script.extend(arguments.iter().map(|argument| format!(" '{}'", argument.replace('\'', ""))));
    let shell = if text.contains("[[") || text.contains("/dev/tcp") || text.contains("&>") {
        "/bin/bash"
    } else {
        "/bin/sh"
    };
    Command::new(vec![shell.to_owned(), "-c".to_owned(), script], Some(user))
}

/// The script for a command line that needs a shell, with a backslash before each sign that belongs to an argument.
fn shell_script(text: &str) -> Option<String> {
    let mut script = String::new();
    let mut copied = 0;
    let mut needs_shell = false;
    let mut is_in_url = false;
    for sign in signs(text, Syntax::Shell).filter(|sign| sign.role == Role::Bare) {
        let (before, rest) = text.split_at(sign.offset);
        let next = rest.chars().nth(1).unwrap_or(' ');
        let is_data = match sign.character {
            '&' if before.ends_with([' ', '\t', '&', '|', '<', '>']) || "&>".contains(next) => false,
            '&' => is_in_url || !next.is_whitespace(),
            ';' => is_in_url && next.is_alphanumeric(),
            '|' | '<' | '>' | '$' | '`' => false,
            other => {
                is_in_url = rest.starts_with("://") || (is_in_url && !other.is_whitespace());
                continue;
            }
        };
        if is_data {
            script.push_str(before.get(copied..)?);
            script.push('\\');
            copied = sign.offset;
        } else {
            needs_shell = true;
        }
    }
    script.push_str(text.get(copied..)?);
    needs_shell.then_some(script)
}

/// The user named by word `index` of a directive or by `script_user`, or else keepalived's default. A group after the user stays unread
/// and gets a note. `enable_script_security` forbids root as the default.
pub(super) fn user<'a>(directive: Option<&'a Directive>, index: usize, director: &'a Director) -> &'a str {
    let own = directive.map(|line| line.word(index)).filter(|user| !user.is_empty());
    let general = director.global("script_user").map(|line| line.word(1));
    let allows_root = !*HAS_SCRIPT_USER && director.peek_global("enable_script_security").is_none();
    own.or(general).unwrap_or(if allows_root { "root" } else { SCRIPT_USER })
}

/// The programs that run when one of the instances or groups changes its state.
pub(super) fn hooks(
    blocks: &[&Directive],
    director: &Director,
    machine: &Machine,
    priorities: &mut Priorities,
) -> Keys {
    let mut keys = Keys::default();
    for (key, names, state) in HOOKS {
        let lines_named =
            |name| blocks.iter().filter_map(move |owner| owner.block.find(name).map(|line| (owner, line)));
        for (owner, directive) in names.iter().copied().flat_map(lines_named) {
            let mut arguments = Vec::new();
            if directive.name() == "notify" {
                let (kind, priority) = if owner.name() == "vrrp_sync_group" {
                    ("GROUP", "0")
                } else {
                    let own_priority = || instance::priority(owner).to_string();
                    let first_priority =
                        priorities.entry(owner.peek(1).to_owned()).or_insert_with(own_priority);
                    ("INSTANCE", first_priority.as_str())
                };
                arguments = vec![kind, owner.peek(1), state, priority];
            }
            let command =
                command_with(directive, &arguments, user(Some(directive), 2, director)).without_sandbox();
            machine.programs.add_hook(&mut keys, key, directive, &command);
        }
    }
    keys
}

/// Keeps `on_release` from also running after a fault and at a stop, where keepalived ran no `notify_backup`.
pub(super) fn limit_to_backup(hooks: &mut Keys) {
    for key in ["on_fault", "on_stop"] {
        if hooks.has("on_release") && !hooks.has(key) {
            hooks.set(key, "none");
        }
    }
}
