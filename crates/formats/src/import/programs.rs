//! Programs named in imported files. A program that this machine cannot run becomes a note, because `lvsd check` would refuse it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use config::check_program;

use super::directive::{Directive, Remark};
use super::monitor::{Monitor, monitor};
use crate::document::{Keys, Value};

/// Where a program without a path is searched.
const SEARCH_PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Programs whose first argument is a script.
const INTERPRETERS: [&str; 7] = ["sh", "bash", "dash", "perl", "python", "python3", "ruby"];

/// The longest timeout that lvsd allows for `on_acquire` and `on_release`. The source programs have no limit.
const HOOK_TIMEOUT: &str = "30s";

/// How much of a script is searched for ipvsadm, in bytes.
const MAX_SCRIPT: u64 = 1024 * 1024;

/// A program with its arguments, and the user that runs it.
#[derive(Clone, Debug)]
pub(super) struct Command<'a> {
    pub(super) words: Vec<String>,
    /// The user that runs the program; `None` means lvsd's default user.
    pub(super) user: Option<&'a str>,
}

impl<'a> Command<'a> {
    /// Creates a command, resolving a bare program name through `SEARCH_PATH`.
    pub(super) fn new(mut words: Vec<String>, user: Option<&'a str>) -> Self {
        if let Some(program) = words.first_mut().filter(|program| !program.contains('/')) {
            let mut paths = SEARCH_PATH.iter().map(|directory| format!("{directory}/{program}"));
            if let Some(path) = paths.find(|path| Path::new(path).is_file()) {
                *program = path;
            }
        }
        Self { words, user }
    }

    fn program(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// Formats the command as the `run`, `args` and `user` keys of `lvsd.toml`.
    pub(super) fn keys(&self) -> Keys {
        let arguments = self.words.get(1..).filter(|arguments| !arguments.is_empty());
        Keys::default()
            .with("run", self.program())
            .with_some("args", arguments.map(Value::texts))
            .with_some("user", self.user)
    }

    /// Formats the command as the value of a VIP's `on_acquire` or `on_release` key.
    pub(super) fn hook(&self) -> Value {
        self.keys().with("timeout", HOOK_TIMEOUT).into()
    }

    pub(super) fn monitor(&self) -> Monitor {
        monitor("exec").with("command", Value::texts(&self.words)).with_some("user", self.user)
    }

    /// Whether the command line, or a script that it names, mentions ipvsadm.
    fn calls_ipvsadm(&self) -> bool {
        let script = |path: &str| {
            let mut bytes = Vec::new();
            let path = Some(Path::new(path)).filter(|path| path.is_absolute() && path.is_file())?;
            File::open(path).ok()?.take(MAX_SCRIPT).read_to_end(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned()).filter(|text| !text.contains('\0'))
        };
        let calls = |text: &str| {
            text.lines().any(|line| line.contains("ipvsadm") && !line.trim_start().starts_with('#'))
        };
        // Recognise mon's `lvs.alert` by name, because the file may be missing on this machine.
        self.program().ends_with("/lvs.alert")
            || self.words.iter().any(|word| calls(word) || script(word).is_some_and(|text| calls(&text)))
    }
}

/// Caches whether and why each program cannot be run. Thousands of realservers can use the same program.
#[derive(Default)]
pub(super) struct Programs(RefCell<HashMap<PathAndUser, Option<String>>>);

type PathAndUser = (String, Option<String>);

impl Programs {
    /// Why this machine cannot run a command.
    pub(super) fn obstacle(&self, command: &Command<'_>) -> Option<String> {
        let name = command.program().rsplit('/').next().unwrap_or_default();
        let script = command.words.get(1).filter(|_| INTERPRETERS.contains(&name));
        if let Some(script) = script.filter(|script| script.starts_with('/') && !Path::new(script).exists()) {
            return Some(format!("there is no script {script:?} here"));
        }
        let key = (command.program().to_owned(), command.user.map(str::to_owned));
        let check = || match Path::new(command.program()) {
            path if path.is_absolute() => check_program(path, command.user).err(),
            _ => Some(format!("there is no program {:?} here", command.program())),
        };
        self.0.borrow_mut().entry(key).or_insert_with(check).clone()
    }

    /// Returns the `exec` monitor `wanted` if this machine can run `command`. Otherwise adds a note and returns `substitute`.
    pub(super) fn monitor(
        &self,
        directive: &Directive,
        command: &Command<'_>,
        wanted: Monitor,
        substitute: Monitor,
    ) -> Monitor {
        let Some(obstacle) = self.obstacle(command) else { return wanted };
        // Add only one note per directive and cause, although the program's arguments can differ for each realserver.
        let is_noted =
            |remark: &Remark| matches!(remark, Remark::Substituted(cause, _) if *cause == obstacle);
        if !directive.remarks().iter().any(is_noted) {
            let kind = substitute.get("type").map(Value::to_string).unwrap_or_default();
            let advice = format!("the monitor is {kind} until you write {}", Value::from(wanted));
            directive.remark(Remark::Substituted(obstacle, advice));
        }
        substitute
    }

    /// Whether a hook or alert command can be run and does not call ipvsadm. If not, a note tells the user what to add `later`.
    pub(super) fn accepts(
        &self,
        directive: &Directive,
        command: &Command<'_>,
        later: impl FnOnce() -> String,
    ) -> bool {
        let advice = if command.calls_ipvsadm() {
            format!(
                "this program calls ipvsadm, but lvsd keeps the table itself, and a change would end connections; \
                 without these calls, add {}",
                later()
            )
        } else if let Some(obstacle) = self.obstacle(command) {
            format!("{obstacle}; later, add {}", later())
        } else {
            return true;
        };
        directive.leave_out(advice);
        false
    }

    /// Sets `on_acquire` or `on_release` of a VIP.
    pub(super) fn set_hook(&self, keys: &mut Keys, key: &str, directive: &Directive, command: &Command<'_>) {
        if self.accepts(directive, command, || format!("{key} = {}", command.hook())) {
            keys.set(key, command.hook());
        }
    }
}
