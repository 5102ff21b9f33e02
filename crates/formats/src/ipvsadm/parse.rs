//! Reads command lines and the input of `-R`.

use ipvs::Role;

use super::builder::CommandBuilder;
use super::command::{Command, List};
use super::errors::UsageError;
use super::names::Names;
use super::options::{Argument, CommandKind, GivenOption, OptionKind, OptionSpec, find};

/// Reads a command line. `program` is the name of the program in error messages.
pub fn parse(program: &str, arguments: &[&str], names: &dyn Names) -> Result<Command, UsageError> {
    if arguments.is_empty() {
        return Ok(Command::List(List::ALL));
    }
    let no_command = || UsageError::NoCommand(program.to_owned());
    let mut options = OptionReader::new(arguments);
    let first = options.next().map_err(|_| no_command())?.ok_or_else(no_command)?;
    let command = match first.spec.kind {
        OptionKind::Command(CommandKind::Help) => return Ok(Command::Help),
        OptionKind::Command(CommandKind::Version) => return Ok(Command::Version),
        OptionKind::Command(command) => command,
        _ => return Err(no_command()),
    };
    let role = sync_role(command, first.argument)?;
    let mut builder = CommandBuilder::default();
    while let Some(option) = options.next()? {
        builder.add(&option, names)?;
    }
    builder.build(command, role, options.operands)
}

fn sync_role(command: CommandKind, argument: Option<&str>) -> Result<Role, UsageError> {
    match (command, argument) {
        (CommandKind::StartDaemon | CommandKind::StopDaemon, Some("backup")) => Ok(Role::Backup),
        (CommandKind::StartDaemon | CommandKind::StopDaemon, Some("master")) => Ok(Role::Master),
        (CommandKind::StartDaemon, _) => Err(UsageError::Role("start-daemon parameter")),
        // ipvsadm says `start_daemon` in this error even for `--stop-daemon`.
        (CommandKind::StopDaemon, _) => Err(UsageError::Role("start_daemon")),
        // Commands that do not concern the sync daemon ignore the role.
        _ => Ok(Role::Master),
    }
}

/// A line that is not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {number}: {error}")]
pub struct BadLine {
    /// The line number, counted from 1.
    pub number: usize,
    #[source]
    pub error: UsageError,
}

/// Reads a file of commands, one a line. Returns them with their line numbers, or all invalid lines.
///
/// Blanks separate words; there are no quotes and no comments. The word `ipvsadm` is ignored, so shell scripts that
/// only call ipvsadm are valid.
pub fn restore(program: &str, text: &str, names: &dyn Names) -> Result<Vec<(usize, Command)>, Vec<BadLine>> {
    let mut commands = Vec::new();
    let mut bad = Vec::new();
    for (number, line) in (1..).zip(text.split('\n')) {
        let words: Vec<_> =
            line.split([' ', '\t', '\r']).filter(|word| !word.is_empty() && *word != "ipvsadm").collect();
        if words.is_empty() {
            continue;
        }
        match parse(program, &words, names) {
            Ok(Command::Restore | Command::Help | Command::Version) => {
                bad.push(BadLine { number, error: UsageError::NoCommand(program.to_owned()) });
            }
            Ok(command) => commands.push((number, command)),
            Err(error) => bad.push(BadLine { number, error }),
        }
    }
    if bad.is_empty() { Ok(commands) } else { Err(bad) }
}

/// Splits a command line into options like popt, the option library of ipvsadm.
struct OptionReader<'a> {
    words: std::slice::Iter<'a, &'a str>,
    /// The command-line word that the option parser consumed last.
    word: &'a str,
    /// The unread letters of bundled short options such as `-Ln`.
    letters: &'a str,
    /// The words that are neither options nor their arguments.
    operands: Vec<&'a str>,
}

impl<'a> OptionReader<'a> {
    fn new(words: &'a [&'a str]) -> Self {
        Self { words: words.iter(), word: "", letters: "", operands: Vec::new() }
    }

    fn next(&mut self) -> Result<Option<GivenOption<'a>>, UsageError> {
        let Some((spec, attached)) = self.next_spec()? else {
            return Ok(None);
        };
        let argument = match spec.argument {
            Argument::None => None,
            Argument::Required => match attached.or_else(|| self.next_word()) {
                Some(argument) => Some(argument),
                None => return Err(UsageError::MissingArgument(self.word.to_owned())),
            },
            Argument::Optional => attached.or_else(|| {
                let next = self.words.as_slice().first()?;
                if next.starts_with('-') { None } else { self.next_word() }
            }),
        };
        Ok(Some(GivenOption { spec, argument, word: self.word }))
    }

    fn next_word(&mut self) -> Option<&'a str> {
        self.word = self.words.next()?;
        Some(self.word)
    }

    /// Returns the next option, and its argument if attached, as in `-w5` or `--weight=5`.
    fn next_spec(&mut self) -> Result<Option<(&'static OptionSpec, Option<&'a str>)>, UsageError> {
        while self.letters.is_empty() {
            let Some(word) = self.next_word() else {
                return Ok(None);
            };
            if word == "--" {
                self.operands.extend(self.words.by_ref());
            } else if let Some(long) = word.strip_prefix("--") {
                return self.long(long).map(Some);
            } else {
                match word.strip_prefix('-') {
                    Some(letters) if !letters.is_empty() => self.letters = letters,
                    _ => self.operands.push(word),
                }
            }
        }
        self.short().map(Some)
    }

    fn long(&self, text: &'a str) -> Result<(&'static OptionSpec, Option<&'a str>), UsageError> {
        let (name, attached) = match text.split_once('=') {
            Some((name, argument)) => (name, Some(argument)),
            None => (text, None),
        };
        let spec =
            find(|spec| spec.long == name).ok_or_else(|| UsageError::UnknownOption(self.word.to_owned()))?;
        if attached.is_some() && spec.argument == Argument::None {
            return Err(UsageError::UnwantedArgument(self.word.to_owned()));
        }
        Ok((spec, attached))
    }

    /// Reads the next letter of a word like `-Ln`. If it needs an argument, the rest of the word is the argument.
    fn short(&mut self) -> Result<(&'static OptionSpec, Option<&'a str>), UsageError> {
        let mut letters = self.letters.chars();
        let letter = letters.next();
        let rest = letters.as_str();
        let spec = find(|spec| spec.short.is_some() && spec.short == letter)
            .ok_or_else(|| UsageError::UnknownOption(self.word.to_owned()))?;
        if spec.argument == Argument::None {
            if rest.starts_with('=') {
                return Err(UsageError::UnwantedArgument(self.word.to_owned()));
            }
            self.letters = rest;
            return Ok((spec, None));
        }
        self.letters = "";
        let attached = (!rest.is_empty()).then(|| rest.strip_prefix('=').unwrap_or(rest));
        Ok((spec, attached))
    }
}
