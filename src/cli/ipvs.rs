//! `lvsd ipvs`, a replacement for ipvsadm. It also runs when lvsd is invoked under the name `ipvsadm`.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, StdoutLock, Write};
use std::path::Path;
use std::process::ExitCode;

use formats::ipvsadm::{
    self, BadLine, Command, ConnectionText, DaemonsText, List, Names, Numeric, SaveText, Subject,
    SystemNames, TableText, TimeoutsText, UsageError,
};
use ipvs::{Connection, ConnectionEntry, Error, Info, Op, Refusal, Unknown};
use lvsd::config::text::{decode, readable};
use lvsd::kernel::connection_table::CONNECTIONS;
use lvsd::support::format::error_text;

/// The exit status that a shell reports for SIGPIPE.
const BROKEN_PIPE: u8 = 128 + 13;
/// The exit status when the kernel refuses a change.
const REFUSED: u8 = 255;

/// The program name and the arguments for [`run`], if this is a call of `lvsd ipvs`, `ipvsadm` or one of its scripts.
#[must_use]
pub(super) fn invocation(arguments: &[OsString]) -> Option<(String, Vec<OsString>)> {
    let (program, rest) = arguments.split_first()?;
    let name = program.to_string_lossy();
    let mut ipvsadm_arguments: Vec<OsString> = match Path::new(program).file_name()?.to_str()? {
        "ipvsadm" => Vec::new(),
        "ipvsadm-save" => vec!["-S".into()],
        "ipvsadm-restore" => vec!["-R".into()],
        _ => {
            let (command, rest) = rest.split_first()?;
            if command != "ipvs" {
                return None;
            }
            return Some((format!("{name} ipvs"), rest.to_vec()));
        }
    };
    ipvsadm_arguments.extend_from_slice(rest);
    Some((name.into_owned(), ipvsadm_arguments))
}

/// Runs a command of ipvsadm.
pub(super) fn run(program: &str, arguments: &[OsString]) -> ExitCode {
    let arguments: Vec<_> = arguments.iter().map(|argument| argument.to_string_lossy()).collect();
    let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
    let mut output = BufWriter::new(io::stdout().lock());
    let outcome = perform(program, &arguments, &mut output).and_then(|status| {
        output.flush()?;
        Ok(status)
    });

    match outcome {
        Ok(status) => ExitCode::from(status),
        Err(error) => {
            // Prints the output before the error. If standard error is closed, nobody can read the message.
            let _ = output.flush();
            if error.status() != BROKEN_PIPE {
                let _ = writeln!(io::stderr(), "{error}");
            }
            ExitCode::from(error.status())
        }
    }
}

type Output<'a> = BufWriter<StdoutLock<'a>>;

/// Parses and runs a command of ipvsadm, and returns its exit status.
fn perform(program: &str, arguments: &[&str], output: &mut Output<'_>) -> Result<u8, CommandError> {
    let names = SystemNames::default();
    let command = ipvsadm::parse(program, arguments, &names)?;
    match command {
        Command::Help => output.write_all(ipvsadm::help(program).as_bytes())?,
        Command::Version => output.write_all(ipvsadm::VERSION.as_bytes())?,
        Command::Restore => {
            let mut input = Vec::new();
            io::stdin().lock().read_to_end(&mut input).map_err(CommandError::Input)?;
            let commands = ipvsadm::restore(program, &readable(&decode(&input)), &names)
                .map_err(CommandError::BadLines)?;
            return Session::open(output, &names)?.restore(commands);
        }
        command => Session::open(output, &names)?.perform(command)?,
    }
    Ok(0)
}

struct Session<'a, 'b> {
    connection: Connection,
    info: Info,
    output: &'a mut Output<'b>,
    names: &'a SystemNames,
}

impl<'a, 'b> Session<'a, 'b> {
    fn open(output: &'a mut Output<'b>, names: &'a SystemNames) -> Result<Self, CommandError> {
        let mut connection = Connection::open().map_err(CommandError::Start)?;
        let info = connection.info().map_err(CommandError::Start)?;
        Ok(Self { connection, info, output, names })
    }

    fn perform(&mut self, command: Command) -> Result<(), CommandError> {
        match command {
            Command::Change(op) => {
                let failures = self.connection.apply(&[op]).map_err(CommandError::Write)?;
                match failures.into_iter().next() {
                    None => Ok(()),
                    Some(failure) => Err(CommandError::Change(failure.op, failure.refusal)),
                }
            }
            Command::Clear => self.connection.flush().map_err(CommandError::Write),
            Command::Zero(service) => self.connection.zero(service).map_err(CommandError::Write),
            Command::SetTimeouts(timeouts) => {
                self.connection.set_timeouts(timeouts).map_err(CommandError::Write)
            }
            Command::StartDaemon(daemon) => {
                self.connection.start_daemon(&daemon).map_err(CommandError::Write)
            }
            Command::StopDaemon(role) => self.connection.stop_daemon(role).map_err(CommandError::Write),
            Command::Save { numeric } => self.save(numeric),
            Command::List(list) => self.list(list),
            // The free function `perform` handles these commands before it opens a session.
            Command::Help | Command::Version | Command::Restore => Ok(()),
        }
    }

    /// Runs the commands of `ipvsadm --restore` in order, continuing after a command that the kernel refuses.
    /// Each command comes with its line number. Returns the exit status: `REFUSED` if any command has failed, or else 0.
    fn restore(&mut self, commands: Vec<(usize, Command)>) -> Result<u8, CommandError> {
        let mut status = 0;
        let mut batch = Batch::default();
        for (line, command) in commands {
            if let Command::Change(op) = command {
                batch.lines.push(line);
                batch.ops.push(op);
                continue;
            }

            // Other commands cannot join the batch, and must see the changes before them.
            let batch_status = self.apply(&mut batch)?;
            status = status.max(batch_status);
            match self.perform(command) {
                Ok(()) => {}
                Err(CommandError::Output(error)) => return Err(CommandError::Output(error)),
                Err(error) => {
                    status = REFUSED;
                    report_line(line, &error);
                }
            }
        }
        let batch_status = self.apply(&mut batch)?;
        Ok(status.max(batch_status))
    }

    /// Sends the batch to the kernel and empties it. Returns the exit status.
    fn apply(&mut self, batch: &mut Batch) -> Result<u8, CommandError> {
        let Batch { lines, ops } = std::mem::take(batch);
        let mut status = 0;
        let failures = self.connection.apply(&ops).map_err(CommandError::Write)?;
        for failure in failures {
            status = REFUSED;
            let line = lines.get(failure.index).copied().unwrap_or_default();
            report_line(line, &CommandError::Change(failure.op, failure.refusal));
        }
        Ok(status)
    }

    fn save(&mut self, numeric: bool) -> Result<(), CommandError> {
        let listing = self.connection.list().map_err(CommandError::Read)?;
        let text = SaveText { services: &listing.services, names: names(self.names, numeric) };
        write!(self.output, "{text}")?;
        for left_out in text.left_out() {
            note("not saved", &left_out);
        }
        note_unknown("not saved", &listing.unknown);
        Ok(())
    }

    fn list(&mut self, list: List) -> Result<(), CommandError> {
        let names = names(self.names, list.numeric);
        match list.subject {
            Subject::Table => {
                let listing = self.connection.list().map_err(CommandError::Read)?;
                let text = TableText { services: &listing.services, info: Some(self.info), list, names };
                write!(self.output, "{text}")?;
                note_unknown("not shown", &listing.unknown);
            }
            Subject::Service(id) => {
                let service = self.connection.list_service(id).map_err(CommandError::Read)?;
                let services = &[service.ok_or(CommandError::NotListed)?];
                write!(self.output, "{}", TableText { services, info: None, list, names })?;
            }
            Subject::Timeouts => {
                let timeouts = self.connection.timeouts().map_err(CommandError::Read)?;
                write!(self.output, "{}", TimeoutsText(timeouts))?;
            }
            Subject::Daemons => {
                let daemons = self.connection.daemons().map_err(CommandError::Read)?;
                write!(self.output, "{}", DaemonsText(&daemons))?;
            }
            Subject::Connections => self.connections(list)?,
        }
        Ok(())
    }

    /// Prints the IPVS connection table, line by line because it may be large.
    fn connections(&mut self, list: List) -> Result<(), CommandError> {
        let engines = list.columns == ipvsadm::Columns::PersistentConn;
        let names = names(self.names, list.numeric);
        let file = File::open(CONNECTIONS).map_err(CommandError::Connections)?;
        let mut lines = BufReader::new(file).split(b'\n');
        let Some(_header) = lines.next() else {
            return Err(CommandError::Connections(io::ErrorKind::UnexpectedEof.into()));
        };
        write!(self.output, "{}", ipvsadm::connections_header(engines))?;
        for line in lines {
            let line = line.map_err(CommandError::Connections)?;
            let line = String::from_utf8_lossy(&line);
            match ConnectionEntry::parse(&line) {
                Some(entry) => write!(self.output, "{}", ConnectionText { entry, engines, names })?,
                None => note("not shown", &format!("a connection that cannot be read: {}", line.trim())),
            }
        }
        Ok(())
    }
}

/// IPVS changes that are sent to the kernel together, and their line numbers in the input.
#[derive(Default)]
struct Batch {
    lines: Vec<usize>,
    ops: Vec<Op>,
}

fn names(system: &SystemNames, numeric: bool) -> &dyn Names {
    if numeric { &Numeric } else { system }
}

fn note_unknown(verdict: &str, unknown: &[Unknown]) {
    for unknown in unknown {
        note(verdict, &unknown.to_string());
    }
}

fn note(verdict: &str, what: &str) {
    let _ = writeln!(io::stderr().lock(), "{verdict}: {what}");
}

fn report_line(line: usize, error: &CommandError) {
    note(&format!("line {line}"), &error.to_string());
}

#[derive(Debug, thiserror::Error)]
enum CommandError {
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error("{}nothing has been changed", .0.iter().map(|line| line.to_string() + "\n").collect::<String>())]
    BadLines(Vec<BadLine>),
    #[error("Can't initialize ipvs: {}\nAre you sure that IP Virtual Server is built in the kernel or as module?", explain(.0))]
    Start(Error),
    #[error("{}", explain(.0))]
    Read(Error),
    #[error("{}", explain(.0))]
    Write(Error),
    #[error("{}", ipvsadm::refusal_message(.1, Some(.0)))]
    Change(Op, Refusal),
    #[error("{}", ipvsadm::refusal_message(&Refusal::NoService, None))]
    NotListed,
    #[error("cannot open file {CONNECTIONS}: {0}")]
    Connections(io::Error),
    #[error("cannot read standard input: {0}")]
    Input(io::Error),
    #[error("cannot write: {0}")]
    Output(#[from] io::Error),
}

impl CommandError {
    fn status(&self) -> u8 {
        match self {
            Self::Usage(usage) => usage.status(),
            Self::BadLines(_) | Self::Start(_) => 2,
            Self::Write(_) | Self::Change(..) => REFUSED,
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => BROKEN_PIPE,
            Self::Read(_) | Self::NotListed | Self::Connections(_) | Self::Input(_) | Self::Output(_) => 1,
        }
    }
}

/// Formats an error in ipvsadm's words where possible, and otherwise as lvsd's message with its causes.
fn explain(error: &Error) -> String {
    match error {
        Error::Refused { refusal, .. } => ipvsadm::refusal_message(refusal, None),
        Error::NoFamily => "Protocol not available".to_owned(),
        error => error_text(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The program name and the arguments.
    type Call<'a> = (&'a str, &'a [&'a str]);

    #[test]
    fn invocations() {
        let rows: [(&[&str], Option<Call<'_>>); 9] = [
            (&["/usr/bin/lvsd", "ipvs", "-L", "--socket"], Some(("/usr/bin/lvsd ipvs", &["-L", "--socket"]))),
            (&["lvsd", "ipvs"], Some(("lvsd ipvs", &[]))),
            (&["ipvsadm"], Some(("ipvsadm", &[]))),
            (&["/sbin/ipvsadm", "ipvs", "-L"], Some(("/sbin/ipvsadm", &["ipvs", "-L"]))),
            (&["ipvsadm-save", "-n"], Some(("ipvsadm-save", &["-S", "-n"]))),
            (&["ipvsadm-restore"], Some(("ipvsadm-restore", &["-R"]))),
            (&["lvsd", "check", "ipvs"], None),
            (&["lvsd"], None),
            (&[], None),
        ];
        for (arguments, expected) in rows {
            let owned: Vec<OsString> = arguments.iter().map(OsString::from).collect();
            let expected = expected.map(|(program, rest)| {
                (program.to_owned(), rest.iter().map(OsString::from).collect::<Vec<_>>())
            });
            assert_eq!(invocation(&owned), expected, "{arguments:?}");
        }
    }
}
