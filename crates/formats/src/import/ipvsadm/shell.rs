//! Interprets a shell script as far as possible without running any program.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use super::RUN_IT;
use super::script::{self, Kind, expand};
use super::table::Table;
use crate::document::{Keys, ipvs_keys};
use crate::import::directive::{Block, Directive};
use crate::import::machine::Machine;
use crate::ipvsadm::{self, Command};

/// Commands that have no effect on a director, unless they write to a file.
const HARMLESS: &str =
    "echo printf logger set sleep touch rm modprobe grep which lsmod true : [ [[ test exit return";

/// The limits on interpreted commands and on call depth. Functions could otherwise call each other endlessly.
const MAX_STEPS: usize = 1_000_000;
const MAX_CALLS: usize = 32;
/// A script's step budget is a base amount plus an amount per command, so that a short script cannot take long.
const BASE_STEPS: usize = 100_000;
const STEPS_PER_COMMAND: usize = 100;

const NOT_RUN: &str = "This does not run when the script starts the services";

/// Returns the IPVS table that the script builds when called with `start`. Timeouts from `ipvsadm --set` are added to `host`.
pub(super) fn start(script: &Block, machine: &Machine, host: &mut Keys) -> Table {
    let mut shell = Shell {
        machine,
        host,
        table: Table::default(),
        variables: [("1".to_owned(), "start".to_owned())].into(),
        functions: HashMap::new(),
        skipped: HashSet::new(),
        calls: Vec::new(),
        steps: 0,
        max_steps: MAX_STEPS.min(BASE_STEPS + STEPS_PER_COMMAND * count_commands(script)),
    };
    let _ = shell.run(script);
    for (name, function) in shell.functions.iter().filter(|(_, function)| function.unread().is_none()) {
        if shell.skipped.contains(name) {
            function.leave_out(format!("only conditions, loops and substitutions call it; {RUN_IT}"));
        } else {
            function.excuse(NOT_RUN);
        }
    }
    shell.table
}

fn count_commands(block: &Block) -> usize {
    block.iter().map(|directive| 1 + count_commands(&directive.block)).sum()
}

struct Shell<'a> {
    machine: &'a Machine,
    host: &'a mut Keys,
    table: Table,
    variables: HashMap<String, String>,
    functions: HashMap<&'a str, &'a Directive>,
    /// The programs and functions called from conditions, loops and substitutions, which are not interpreted.
    skipped: HashSet<&'a str>,
    calls: Vec<Call<'a>>,
    steps: usize,
    max_steps: usize,
}

/// The stack frame of a running shell function.
struct Call<'a> {
    name: &'a str,
    /// The values that the function's local variables and arguments shadow, to be restored on return.
    outer: Vec<(String, Option<String>)>,
}

/// Why the shell interpreter skips the remaining commands of a block.
enum End {
    Return,
    Exit,
}

impl<'a> Shell<'a> {
    fn run(&mut self, block: &'a Block) -> ControlFlow<End> {
        let mut flow = ControlFlow::Continue(());
        for directive in block.iter() {
            self.steps += 1;
            match Kind::of(directive) {
                _ if flow.is_break() => directive.excuse(NOT_RUN),
                _ if self.steps > self.max_steps => {
                    directive.leave_out(format!(
                        "the script is too long: the limit is {} commands; {RUN_IT}",
                        self.max_steps
                    ));
                    flow = ControlFlow::Break(End::Exit);
                }
                Kind::Function(name) => {
                    self.functions.insert(name, directive);
                }
                Kind::Case(subject) => flow = self.case(directive, subject),
                Kind::Compound(_) => self.skip(directive),
                Kind::Command => match self.command(directive, directive.word(0)) {
                    Ok(next) => flow = next,
                    Err(reason) => directive.leave_out(reason),
                },
            }
        }
        flow
    }

    fn case(&mut self, case: &'a Directive, subject: &str) -> ControlFlow<End> {
        let subject = expand(subject, &self.variables).ok();
        let is_wildcard = |pattern: &str| pattern != "*" && pattern.contains(['*', '?', '[', '$']);
        let may_match = |pattern: &str| {
            pattern == "*" || is_wildcard(pattern) || subject.as_ref().is_none_or(|words| *words == [pattern])
        };
        let taken = case.block.iter().find(|branch| script::patterns(branch).any(may_match));
        if subject.is_none() || taken.is_some_and(|branch| script::patterns(branch).any(is_wildcard)) {
            self.skip(case);
            return ControlFlow::Continue(());
        }

        case.mark_read(0);
        let is_named = taken.is_some_and(|branch| script::patterns(branch).any(|pattern| pattern != "*"));
        if !is_named && subject.is_some_and(|subject| subject == ["start"]) {
            case.note(format!(
                "the script was read as if it was called with `start`, which has no branch here; {RUN_IT}"
            ));
        }
        for branch in case.block.iter() {
            let is_taken = taken.is_some_and(|taken| std::ptr::eq(taken, branch));
            if !is_taken {
                branch.excuse(NOT_RUN);
            }
        }
        let Some(branch) = taken else { return ControlFlow::Continue(()) };
        branch.mark_read(0);
        self.run(&branch.block)
    }

    /// Skips a shell conditional or loop. The variables that it sets are unknown afterwards.
    fn skip(&mut self, compound: &'a Directive) {
        let mut pending = vec![compound];
        let mut is_harmless = true;
        while let Some(directive) = pending.pop() {
            self.steps += 1;
            pending.extend(directive.block.iter());
            let command = match Kind::of(directive) {
                Kind::Command => directive.name(),
                Kind::Compound(Some(condition)) => condition,
                _ => {
                    let loop_header = directive.name().strip_prefix("for ");
                    let loop_variable = loop_header.and_then(|header| header.split(' ').next());
                    self.variables.remove(loop_variable.unwrap_or_default());
                    continue;
                }
            };
            // An error exit, or an exit before the first rule, is a harmless guard. A later successful exit decides which rules apply.
            let selects_rules =
                !self.table.is_empty() && ["exit", "exit 0", "return", "return 0"].contains(&command);
            is_harmless &= self::is_harmless(command) && !selects_rules && !self.hides_change(command);
            self.skipped.extend(command.split_whitespace().next());
            self.variables.remove(script::assignment(command).map_or("", |(name, _)| name));
        }

        if is_harmless {
            compound.excuse("This changes nothing that clients notice");
        } else {
            compound.leave_out(format!("conditions and loops are not supported; {RUN_IT}"));
        }
    }

    /// Whether a command substitution in `command` calls a shell function or changes the IPVS table.
    fn hides_change(&mut self, command: &'a str) -> bool {
        let inner = command.split("$(").skip(1).chain(command.split('`').skip(1).step_by(2));
        let program = |inner: &'a str| inner.trim_start().split([' ', ')']).next().unwrap_or_default();
        self.skipped.extend(inner.clone().map(program));
        inner
            .into_iter()
            .any(|inner| script::changes_table(inner) || self.functions.contains_key(program(inner)))
    }

    /// Interprets a simple shell command. An error is the reason why the command is left out.
    fn command(&mut self, directive: &Directive, text: &'a str) -> Result<ControlFlow<End>, String> {
        let hides_change = self.hides_change(text);
        if let Some((name, value)) = script::assignment(text) {
            let new = expand(value, &self.variables);
            let old = self.variables.remove(name);
            if text.starts_with("local ")
                && let Some(call) = self.calls.last_mut()
            {
                call.outer.push((name.to_owned(), old));
            }
            // If the value cannot be expanded, the variable stays unset and is reported where it is used.
            if let Ok(words) = new {
                self.variables.insert(name.to_owned(), words.join(" "));
            }
            if !hides_change {
                return Ok(ControlFlow::Continue(()));
            }
        }
        if is_harmless(text) && !hides_change {
            return Ok(match text.split_whitespace().next() {
                Some("exit") => ControlFlow::Break(End::Exit),
                Some("return") => ControlFlow::Break(End::Return),
                _ => ControlFlow::Continue(()),
            });
        }

        let (command, _) = script::redirections(text);
        let words = expand(&command, &self.variables).map_err(|cause| format!("{cause}; {RUN_IT}"))?;
        let words: Vec<&str> =
            words.iter().map(String::as_str).skip_while(|word| ["sudo", "exec"].contains(word)).collect();
        let (&path, arguments) = words.split_first().unwrap_or((&"", &[]));
        match path.rsplit('/').next().unwrap_or_default() {
            "ipvsadm" => self.ipvsadm(directive, arguments).map(ControlFlow::Continue),
            _ if path.starts_with('-') => self.ipvsadm(directive, &words).map(ControlFlow::Continue),
            _ if self.functions.contains_key(path) => self.call(path, arguments),
            "ifconfig" | "ip" | "route" => {
                Err("lvsd adds only the addresses of a [[vip]]: write one, or keep this command".to_owned())
            }
            _ => Err(
                "this is not a command of ipvsadm; if the director needs it, run it when the system starts"
                    .to_owned(),
            ),
        }
    }

    fn call(&mut self, name: &str, arguments: &[&str]) -> Result<ControlFlow<End>, String> {
        let may_call = self.calls.len() < MAX_CALLS && self.calls.iter().all(|call| call.name != name);
        let function = if may_call { self.functions.get_key_value(name) } else { None };
        let (&name, &function) = function.ok_or_else(|| format!("the function calls itself; {RUN_IT}"))?;

        let mut outer = Vec::new();
        for position in 1..=9_usize {
            let variable = position.to_string();
            let outer_value = self.variables.remove(&variable);
            if let Some(&argument) = arguments.get(position - 1) {
                self.variables.insert(variable.clone(), argument.to_owned());
            }
            outer.push((variable, outer_value));
        }
        function.mark_read(0);
        self.calls.push(Call { name, outer });
        let flow = self.run(&function.block);

        // Restore in reverse order: a variable that was saved twice gets the value from before the call.
        let saved_variables = self.calls.pop().map_or_default(|call| call.outer);
        for (variable, outer_value) in saved_variables.into_iter().rev() {
            match outer_value {
                Some(value) => self.variables.insert(variable, value),
                None => self.variables.remove(&variable),
            };
        }
        Ok(if matches!(flow, ControlFlow::Break(End::Exit)) { flow } else { ControlFlow::Continue(()) })
    }

    fn ipvsadm(&mut self, directive: &Directive, arguments: &[&str]) -> Result<(), String> {
        match ipvsadm::parse("ipvsadm", arguments, self.machine).map_err(|error| error.to_string())? {
            Command::Change(op) => self.table.change(&directive.at, op)?,
            Command::Clear if self.table.is_empty() => {}
            Command::Clear => {
                directive.note(format!(
                    "this removes the services above; if it does not run at the start, {RUN_IT}"
                ));
                self.table = Table::default();
            }
            Command::SetTimeouts(timeouts) => ipvs_keys::timeouts(self.host, timeouts),
            Command::Restore => {
                return Err(format!("its input is not imported; {RUN_IT}"));
            }
            Command::StartDaemon(_) | Command::StopDaemon(_) => {
                return Err("directors synchronise their connections if they are in a [cluster]: add --node NAME=ADDRESS".to_owned());
            }
            Command::Help | Command::Version | Command::Save { .. } | Command::List(_) | Command::Zero(_) => {
            }
        }
        Ok(())
    }
}

fn is_harmless(command: &str) -> bool {
    let program =
        command.split_whitespace().next().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
    let (rest, targets) = script::redirections(command);
    let writes = targets.iter().any(|target| *target != "/dev/null" && !target.starts_with('&'));
    let has_parameters = program == "modprobe" && command.contains('=');
    let is_redirection = rest.trim().is_empty();
    (is_redirection || HARMLESS.split(' ').any(|name| name == program))
        && !writes
        && !has_parameters
        && !command.contains("ipvsadm -")
}
