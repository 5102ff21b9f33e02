//! Programs named in imported files. A program that this machine cannot run becomes a note, because `lvsd check` would refuse it.

mod review;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use config::check_program;
use itertools::Itertools;

use super::directive::{Directive, Remark};
use super::monitor::{Monitor, NO_OWNER, monitor};
use crate::document::{Keys, Value};
use review::{Finding, Findings};

/// Where a program without a path is searched.
const SEARCH_PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// Programs whose first argument is a script.
const INTERPRETERS: [&str; 7] = ["sh", "bash", "dash", "perl", "python", "python3", "ruby"];

/// The longest timeout that lvsd allows for `on_acquire` and `on_release`. The source programs have no limit.
const HOOK_TIMEOUT: &str = "30s";

/// How much of a script is searched, in bytes.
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

    /// The first argument that is no option, if the program is an interpreter.
    fn script(&self) -> Option<&String> {
        let name = self.program().rsplit('/').next().unwrap_or_default();
        if !INTERPRETERS.contains(&name) {
            return None;
        }
        let mut arguments = self.words.iter().skip(1).take_while(|word| *word != "-c");
        arguments.find(|word| !word.starts_with('-'))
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

    /// Searches the command line itself.
    fn findings(&self) -> Findings {
        let line = self.words.join(" ");
        let mut findings = review::search(&line, self.program().ends_with("sh"));
        if self.user.is_none() {
            findings.extend(review::private_file(&line));
        }
        // Recognise mon's `lvs.alert` by name, because the file may be missing on this machine.
        findings.extend(self.program().ends_with("/lvs.alert").then_some((Finding::CallsIpvsadm, 1)));
        findings
    }

    /// Whether an argument names keepalived for another purpose than to stop it. Other scripts merely live in keepalived's directory.
    pub(super) fn looks_for_keepalived(&self) -> bool {
        let words = self.words.iter().skip(1).flat_map(|word| word.split([' ', ')', '`', ';']));
        let mut names = words.filter_map(|path| path.rsplit('/').next());
        names.any(|name| ["keepalived", "keepalived.service", "keepalived.pid"].contains(&name))
            && !self.findings().contains_key(&Finding::Stops("keepalived"))
    }
}

/// Searches a file if it is a script. Arguments also name data and logs, so those count only if they are executable or `is_interpreted`.
fn read_script(path: &str, is_interpreted: bool) -> Option<Findings> {
    fs::metadata(path).ok().filter(|file| file.is_file() && (is_interpreted || file.mode() & 0o111 != 0))?;
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(MAX_SCRIPT).read_to_end(&mut bytes).ok()?;
    if bytes.contains(&0) {
        return None;
    }
    let text = String::from_utf8_lossy(&bytes);
    let mut findings = review::script(&text);
    findings.extend(review::private_file(&text));
    Some(findings)
}

/// Caches what is known about each program. Thousands of realservers can use the same program.
#[derive(Default)]
pub(super) struct Programs {
    obstacles: RefCell<HashMap<PathAndUser, Option<String>>>,
    /// The findings by path; `None` for a file that is no script.
    scripts: RefCell<HashMap<String, Option<Findings>>>,
    /// The notes on script files so far, so that each is given once.
    noted: RefCell<HashSet<String>>,
}

type PathAndUser = (String, Option<String>);

impl Programs {
    /// The findings in a command line and in the scripts that it names; the latter with their places.
    fn findings(&self, command: &Command<'_>) -> Vec<(Finding, Option<String>)> {
        let mut all: Vec<_> = command.findings().into_keys().map(|finding| (finding, None)).collect();
        let mut scripts = self.scripts.borrow_mut();
        let words = command.words.iter().flat_map(|word| word.split([' ', ';']).chain([word.as_str()]));
        for path in words.filter(|word| word.starts_with('/')).dedup() {
            let read = || read_script(path, command.script().is_some_and(|script| script == path));
            let found = scripts.entry(path.to_owned()).or_insert_with(read).iter().flatten();
            all.extend(found.map(|(finding, line)| (*finding, Some(format!("line {line} of {path}")))));
        }
        all
    }

    /// Says so if a command starts the program that lvsd replaces.
    pub(super) fn starts_old_program(&self, command: &Command<'_>) -> Option<String> {
        let (finding, _) =
            self.findings(command).into_iter().find(|(finding, _)| matches!(finding, Finding::Starts(_)))?;
        Some(format!("this program {}", finding.advice()))
    }

    /// Whether the imported files name a script that exists here.
    pub(super) fn has_scripts(&self) -> bool {
        self.scripts.borrow().values().any(Option::is_some)
    }

    /// Notes what a converted command can no longer do. `is_required` says that it is a required monitor of a VIP.
    pub(super) fn review(&self, directive: &Directive, command: &Command<'_>, is_required: bool) {
        let risk = if is_required { format!(". {NO_OWNER}") } else { String::new() };
        for (finding, place) in self.findings(command) {
            // Monitors can call ipvsadm to read the table, and root sees all processes. A named user is the former one.
            let is_harmless = match finding {
                Finding::CallsIpvsadm => true,
                Finding::ListsProcesses => command.user == Some("root"),
                Finding::UsesPrivateFile => command.user.is_some(),
                _ => false,
            };
            if is_harmless {
                continue;
            }
            let note = format!("{} {}{risk}", place.as_deref().unwrap_or("this command"), finding.advice());
            let is_new = if place.is_some() { self.noted.borrow_mut().insert(note.clone()) } else { true };
            if is_new {
                directive.note(note);
            }
        }
    }

    /// Why this machine cannot run a command.
    pub(super) fn obstacle(&self, command: &Command<'_>) -> Option<String> {
        let script = command.script().filter(|script| command.words.get(1) == Some(script));
        if let Some(script) = script.filter(|script| script.starts_with('/') && !Path::new(script).exists()) {
            return Some(format!("there is no script {script:?} here"));
        }
        let key = (command.program().to_owned(), command.user.map(str::to_owned));
        let check = || match Path::new(command.program()) {
            path if path.is_absolute() => check_program(path, command.user).err(),
            _ => Some(format!("there is no program {:?} here", command.program())),
        };
        self.obstacles.borrow_mut().entry(key).or_insert_with(check).clone()
    }

    /// Returns the `exec` monitor `wanted` if this machine can run `command`. Otherwise adds a note and returns `substitute`.
    pub(super) fn monitor(
        &self,
        directive: &Directive,
        command: &Command<'_>,
        wanted: Monitor,
        substitute: Monitor,
    ) -> Monitor {
        let Some(obstacle) = self.obstacle(command) else {
            self.review(directive, command, false);
            return wanted;
        };
        // Add only one note per directive and cause, although the program's arguments can differ for each realserver.
        let is_noted =
            |remark: &Remark| matches!(remark, Remark::Substituted(cause, _) if *cause == obstacle);
        if !directive.remarks().iter().any(is_noted) {
            let kind = substitute.get("type").map_or_default(Value::to_string);
            let advice = format!("the monitor is {kind} until you write {}", Value::from(wanted));
            directive.remark(Remark::Substituted(obstacle, advice));
        }
        substitute
    }

    /// Whether a hook or alert command can be run and does not work against lvsd. If not, a note tells the user what to add `later`.
    pub(super) fn accepts(
        &self,
        directive: &Directive,
        command: &Command<'_>,
        later: impl FnOnce() -> String,
    ) -> bool {
        let harmful = self.findings(command).into_iter().find(|(finding, _)| finding.is_harmful());
        let advice = if let Some((finding, _)) = harmful {
            format!("this program {}; without these calls, add {}", finding.advice(), later())
        } else if let Some(obstacle) = self.obstacle(command) {
            format!("{obstacle}; later, add {}", later())
        } else {
            self.review(directive, command, false);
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
