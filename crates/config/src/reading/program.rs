//! The keys that name a program and its user. `files::program` decides whether lvsd may run the program.

use std::path::PathBuf;

use healthcheck::{User, passwords};
use nix::errno::Errno;

use super::section::{At, Section};
use super::value;
use crate::files::program::format::Defect;
use crate::files::program::{Runnable, users};
use crate::report::{Fault, Reported, quoted};

/// A program with its arguments.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Program {
    /// The absolute path of the program.
    pub path: PathBuf,
    pub arguments: Vec<String>,
    /// The user that runs the program; `None` means the user of this process.
    pub user: Option<User>,
}

/// Reads an external program from the keys `run`, `args` and `user`.
pub(crate) fn program(section: &Section<'_>, sandbox: bool) -> Result<Program, Reported> {
    const HELP: &str = "name a program, for example run = \"/usr/local/lib/lvsd/notify\", and put its arguments in \
                        `args`; a relative path starts in the directory of this file";
    let arguments = section.each("args", "write args = [\"--to\", \"oncall\"]", value::argument);
    let configured_user = named_user(section);
    let valid_user = configured_user.as_ref().ok().and_then(Option::as_ref);
    let run = section.required_at("run", HELP, |value| {
        section.directory.program(value::text(value, HELP)?, valid_user, sandbox, HELP)
    });

    let run = run?;
    warn_of_program(&run, section);
    let Runnable { path, user, .. } = run.value;
    configured_user?;
    let arguments = arguments?.unwrap_or_default();
    if passwords::in_arguments(&arguments).next().is_some() {
        section.problems.note_secret(section.key_or_table_span("args"));
    }
    Ok(Program { path, arguments, user })
}

/// Reads the `sandbox` key, which only the programs and monitors of a VIP have.
pub(crate) fn sandbox(section: &Section<'_>) -> Result<bool, Reported> {
    let sandbox = section.optional("sandbox", value::boolean)?.unwrap_or(true);
    if !sandbox && section.get("user").is_none() {
        let what =
            "a program outside the sandbox has all rights of its user, so the file must name that user";
        let help = "add user = \"root\", or another user";
        return Err(section.problems.add(section.key_or_table_span("sandbox"), what, help));
    }
    Ok(sandbox)
}

/// Reads the `user` key, which names the account that runs a program.
pub(crate) fn named_user(section: &Section<'_>) -> Result<Option<User>, Reported> {
    const HELP: &str = "write user = \"_lvsd\"";
    if section.directory.is_witness {
        // The user need not exist on a witness, so only the type of the value is checked.
        section.optional("user", |value| value::text(value, HELP))?;
        return Ok(None);
    }
    section.optional("user", |value| {
        let name = value::text(value, HELP)?;
        let help = "name another one, or create it with `useradd --system`";
        section.directory.cache.users.get_or_read(name.to_owned(), || match users::find(name) {
            Ok(Some(user)) => Ok(user),
            Ok(None) => Err(Fault::new(format!("there is no user {}", quoted(name)), help)),
            Err(Errno::ETIMEDOUT) => Err(Fault::new(
                format!(
                    "lvsd cannot look up the user {}, because a directory service does not answer",
                    quoted(name)
                ),
                "name a user of /etc/passwd, or check the services in /etc/nsswitch.conf",
            )),
            Err(cause) => {
                Err(Fault::new(format!("lvsd cannot look up the user {}: {cause}", quoted(name)), help))
            }
        })
    })
}

/// Reports the warnings about the program of `section`.
pub(crate) fn warn_of_program(program: &At<Runnable>, section: &Section<'_>) {
    let Runnable { path, user, warning, defect } = &program.value;
    let problems = section.problems;
    match defect {
        None => {}
        Some(Defect::NotInPath(_)) if sets_search_path(section) => {}
        Some(defect) => {
            let Fault { what, help } = defect.describe(path);
            problems.warn(program.span, &what, help);
        }
    }
    if let Some(Fault { what, help }) = warning {
        problems.warn(program.span, what, help.clone());
    } else if let Some(User { name, .. }) = user
        && users::is_unanswered(name)
    {
        let what = format!(
            "a directory service does not answer, so {name} may lack groups until the service answers"
        );
        problems.warn(program.span, &what, "");
    }
}

fn sets_search_path(section: &Section<'_>) -> bool {
    section.schema.keys.contains(&"environment")
        && section.get("environment").is_some_and(|variables| variables.get_ref().get("PATH").is_some())
}
