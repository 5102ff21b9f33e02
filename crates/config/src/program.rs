//! Programs that the configuration names (monitors, alerts and VIP hooks), and the users that run them.
//!
//! A `Program` is validated when the configuration is loaded, and is not run here. The file must be executable by the selected user, and
//! root never runs a file that other users could replace. Without `user`, the program runs as `_lvsd` or `nobody` if possible.
//!
//! `access` checks the owner and mode of every path component. `users` looks up users and groups on background threads, so that a directory
//! service that hangs cannot block the load indefinitely. `format` finds files that would not start.

mod access;
mod format;
pub(crate) mod users;

use std::path::{Path, PathBuf};

use healthcheck::child::{LAUNCHERS, can_change_user};
use healthcheck::{User, passwords};
use nix::errno::Errno;
use nix::unistd::geteuid;

use crate::file_cache::Entries;
use crate::files::{Directory, mode};
use crate::report::{Problems, Reported, quoted};
use crate::section::{At, Section};
use crate::text::operand;
use crate::value::{self, Fault};

use access::{Access, Obstacle};
use format::Defect;

/// The users that run programs without a `user` key, in order of preference. The Debian package creates `_lvsd`.
const DEFAULT_USERS: [&str; 2] = ["_lvsd", "nobody"];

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
pub(crate) fn program(section: &Section<'_>) -> Result<Program, Reported> {
    const HELP: &str = "name a program, for example run = \"/usr/local/lib/lvsd/notify\"; a relative path begins where \
                        this file is, and arguments stand in `args`";
    let arguments = section.each("args", "write args = [\"--to\", \"oncall\"]", value::argument);
    let named = named_user(section);
    let run = section.required_at("run", HELP, |value| {
        section.directory.program(
            value::text(value, HELP)?,
            named.as_ref().ok().and_then(Option::as_ref),
            HELP,
        )
    });
    let (path, user) = Runnable::accept(run?, section);
    named?;
    let arguments = arguments?.unwrap_or_default();
    if passwords::in_arguments(&arguments).next().is_some() {
        section.problems.note_secret(section.key_or_table_span("args"));
    }
    Ok(Program { path, arguments, user })
}

/// Reads the `user` key, which names the account that runs a program.
pub(crate) fn named_user(section: &Section<'_>) -> Result<Option<User>, Reported> {
    const HELP: &str = "write user = \"_lvsd\"";
    if section.directory.is_witness {
        return section.optional("user", |value| value::text(value, HELP)).map(|_| None);
    }
    section.optional("user", |value| {
        let name = value::text(value, HELP)?;
        let help = "name another one, or create it with `useradd --system`";
        section.directory.cache.users.get_or_read(name.to_owned(), || match users::find(name) {
            Ok(Some(user)) => Ok(user),
            Ok(None) => Err(Fault::new(format!("there is no user {}", quoted(name)), help)),
            Err(Errno::ETIMEDOUT) => Err(Fault::new(
                format!("cannot look up the user {}: a directory service does not answer", quoted(name)),
                "name a user of /etc/passwd, or check the services in /etc/nsswitch.conf",
            )),
            Err(cause) => Err(Fault::new(format!("cannot look up the user {}: {cause}", quoted(name)), help)),
        })
    })
}

/// The user that runs programs without a `user` key. `None` if this process cannot switch users, or no default user exists.
pub(crate) fn default_user() -> Option<User> {
    let mut names = DEFAULT_USERS.iter().filter(|_| can_change_user());
    names.find_map(|name| users::find(name).ok().flatten())
}

/// An external program whose path and user have been validated.
#[derive(Clone, Debug)]
pub(crate) struct Runnable {
    path: PathBuf,
    /// The user that runs the program; `None` means the user of this process.
    user: Option<User>,
    warning: Option<Fault>,
    defect: Option<Defect>,
}

impl Runnable {
    fn examine(path: PathBuf, user: Option<User>, warning: Option<Fault>) -> Self {
        let defect = Defect::find(&path, user.as_ref());
        Self { path, user, warning, defect }
    }

    /// Reports the warnings about the program of `section`, and returns the program's path and user.
    pub(crate) fn accept(at: At<Self>, section: &Section<'_>) -> (PathBuf, Option<User>) {
        let Self { path, user, warning, defect } = at.value;
        let problems = section.problems;
        match defect {
            None => {}
            Some(Defect::NotInPath(_)) if sets_search_path(section) => {}
            Some(defect) => {
                let Fault { what, help } = defect.describe(&path);
                problems.warn(at.span, &what, help);
            }
        }
        if let Some(Fault { what, help }) = warning {
            problems.warn(at.span, &what, help);
        } else if let Some(User { name, .. }) = user.as_ref().filter(|user| users::is_unanswered(&user.name))
        {
            let what = format!(
                "a directory service does not answer, so {name} may lack groups until the service answers"
            );
            problems.warn(at.span, &what, "");
        }
        (path, user)
    }
}

fn sets_search_path(section: &Section<'_>) -> bool {
    section.schema.keys.contains(&"environment")
        && section.get("environment").is_some_and(|variables| variables.get_ref().get("PATH").is_some())
}

impl Directory<'_> {
    /// Checks that a program can be run, and selects its user.
    ///
    /// With an explicit `user`, a program that other users can replace is an error. Without `user` it is only a warning, for backward
    /// compatibility, unless root would run the program.
    pub(crate) fn program(
        self,
        text: &str,
        named: Option<&User>,
        help: &'static str,
    ) -> Result<Runnable, Fault> {
        if self.is_witness {
            return Ok(Runnable { path: self.path(text), user: None, warning: None, defect: None });
        }
        self.cache
            .programs
            .get_or_read((text.to_owned(), named.cloned()), || self.read_program(text, named, help))
    }

    fn read_program(self, text: &str, named: Option<&User>, help: &'static str) -> Result<Runnable, Fault> {
        let name = quoted(text);
        let (path, access) = self.executable(text, help)?;
        if let Some(user) = named {
            let warning =
                no_capability(&format!("the user {} cannot run {name}", user.name)).filter(|_| user.uid != 0);
            return fault(&name, &access, named)
                .map_or_else(|| Ok(Runnable::examine(path, named.cloned(), warning)), Err);
        }
        let default = default_user();
        if default.is_none() && can_change_user() {
            let what = "there is no user to run programs: neither `_lvsd` nor `nobody` exists";
            return Err(Fault::new(what, "create one with `useradd --system _lvsd`"));
        }
        let closed = default.as_ref().and_then(|user| closed(&name, &access, user));
        let (user, warning) = match (replaceable(&name, &access), closed) {
            (None, None) => (default, no_capability(&format!("root runs {name}"))),
            (Some(fault), None) if !is_unprivileged_root() => (default, Some(fault)),
            (None, Some(Fault { what, help })) if access.closed_to(&root()).is_none() => {
                let help = format!("{help}, or write user = \"root\"");
                (None, Some(Fault::new(format!("{what}, so root runs it"), help)))
            }
            (Some(fault), _) | (None, Some(fault)) => return Err(fault),
        };
        Ok(Runnable::examine(path, user, warning))
    }

    /// Checks that a program is an executable file and, for root, that the util-linux launchers are installed.
    fn executable(self, text: &str, help: &'static str) -> Result<(PathBuf, Access), Fault> {
        let path = self.path(text);
        let name = quoted(text);
        if mode(&path, text, "run", help)? & 0o111 == 0 {
            return Err(Fault::new(
                format!("{name} is not executable"),
                format!("chmod +x {}", operand(&text)),
            ));
        }
        if geteuid().is_root()
            && let Some(absent) = LAUNCHERS.iter().find(|launcher| !Path::new(launcher).exists())
        {
            return Err(Fault::new(format!("{name} cannot be run without {absent}"), "install util-linux"));
        }
        match Access::follow(&path) {
            Ok(access) => Ok((path, access)),
            Err(cause) => Err(Fault::new(format!("{name} cannot be run: {cause}"), help)),
        }
    }
}

/// Why a user must not run a program, or cannot.
fn fault(name: &str, access: &Access, user: Option<&User>) -> Option<Fault> {
    replaceable(name, access).or_else(|| closed(name, access, user?))
}

fn replaceable(name: &str, access: &Access) -> Option<Fault> {
    let Obstacle { at, remedy } = access.replaceable()?;
    Some(Fault::new(format!("other users can replace {name}, because they can change {at:?}"), remedy))
}

fn closed(name: &str, access: &Access, user: &User) -> Option<Fault> {
    let Obstacle { at, remedy } = access.closed_to(user)?;
    let what = format!("the user {} cannot run {name}, because {at:?} is closed to it", user.name);
    Some(Fault::new(what, remedy))
}

/// Whether this process is root but lacks `CAP_SETUID` or `CAP_SETGID`, as under an outdated `lvsd.service`.
fn is_unprivileged_root() -> bool {
    geteuid().is_root() && !can_change_user()
}

/// Warns about a `consequence` if this process is root but cannot run programs as another user.
fn no_capability(consequence: &str) -> Option<Fault> {
    let what = format!("{consequence}, because lvsd has no CAP_SETUID or no CAP_SETGID");
    is_unprivileged_root().then(|| Fault::new(what, "install the lvsd.service of this version"))
}

fn root() -> User {
    User { name: "root".to_owned(), uid: 0, group: 0.into(), other_groups: Vec::new() }
}

/// Checks that lvsd would run a program as this user, or as the default user. Returns the reason if it would not.
pub fn check_program(path: &Path, user: Option<&str>) -> Result<(), String> {
    let user = match user {
        None => default_user(),
        Some(name) => {
            Some(users::find(name).ok().flatten().ok_or_else(|| format!("there is no user {name}"))?)
        }
    };
    let text = path.to_string_lossy();
    let directory = Directory {
        base: Path::new(""),
        has_secrets: false,
        is_witness: false,
        cache: &Entries::default(),
        problems: &Problems::default(),
    };
    let fault = match directory.executable(&text, "") {
        Ok((_, access)) => fault(&quoted(&text), &access, user.as_ref()),
        Err(fault) => Some(fault),
    };
    fault.map_or(Ok(()), |fault| Err(fault.what))
}

/// If root runs the program, checks that other users cannot change the files named by a loader variable such as `LD_LIBRARY_PATH`.
pub(crate) fn check_loaded_files(
    directory: Directory<'_>,
    value: &str,
    user: Option<&User>,
) -> Result<(), Fault> {
    if directory.is_witness || !user.map_or_else(|| geteuid().is_root(), |user| user.uid == 0) {
        return Ok(());
    }
    // Programs start in the directory `/`.
    let mut paths = value.split([':', ';', ' ']).map(|path| Path::new("/").join(path));
    directory.cache.libraries.get_or_read(value.to_owned(), || {
        match paths.find(|path| !Access::follow(path).is_ok_and(|access| access.is_only_for_root())) {
            None => Ok(()),
            Some(path) => {
                let path = path.to_string_lossy();
                let what = format!("root would load what other users can change: {path:?}");
                Err(Fault::new(what, "use files that only root can change, or another `user`"))
            }
        }
    })
}
