//! Programs that the configuration names (monitors, alerts and VIP hooks), and the users that run them.
//!
//! A program is validated when the configuration is loaded, and is not run here. The file must be executable by the selected user, and
//! root never runs a file that other users could replace. Without `user`, the program runs as `_lvsd` or `nobody` if possible.
//!
//! `access` checks the owner and mode of every path component. `users` looks up users and groups on background threads, so that a directory
//! service that hangs cannot block the load indefinitely. `format` finds files that would not start.

mod access;
pub(crate) mod format;
pub(crate) mod users;

use std::path::{Path, PathBuf};
use std::{env, fs};

use healthcheck::User;
use healthcheck::child::{LAUNCHERS, can_change_user, executor};
use nix::unistd::geteuid;

use super::{absolute, mode};
use crate::report::{Fault, quoted};
use crate::text::operand;

use access::{Access, Obstacle};
use format::Defect;

/// The directories that `ProtectHome=` and `PrivateTmp=` of the systemd unit hide.
pub const HIDDEN_BY_UNIT: [&str; 4] = ["/tmp/", "/var/tmp/", "/home/", "/root/"];

/// The users that run programs without a `user` key, in order of preference. The Debian package creates `_lvsd`.
const DEFAULT_USERS: [&str; 2] = ["_lvsd", "nobody"];

/// The user that runs programs without a `user` key. `None` if this process cannot switch users, or no default user exists.
pub(crate) fn default_user() -> Option<User> {
    if !can_change_user() {
        return None;
    }
    DEFAULT_USERS.iter().find_map(|name| users::find(name).ok().flatten())
}

/// Whether a script names its interpreter with a carriage return, so that Linux does not find it.
#[must_use]
pub fn has_windows_interpreter(script: &Path) -> bool {
    script.is_file()
        && matches!(Defect::find(script, None), Some(Defect::WindowsLineEnds { is_in_path: true }))
}

/// An external program whose path and user have been validated.
#[derive(Clone, Debug)]
pub(crate) struct Runnable {
    pub(crate) path: PathBuf,
    /// The user that runs the program; `None` means the user of this process.
    pub(crate) user: Option<User>,
    pub(crate) warning: Option<Fault>,
    pub(crate) defect: Option<Defect>,
}

impl Runnable {
    /// Checks that a program can be run, and selects its user. `text` is the path as the configuration has it.
    ///
    /// With an explicit `user`, a program that other users can replace is an error. Without `user` it is only a warning, for backward
    /// compatibility, unless root would run the program.
    pub(super) fn validate(
        path: PathBuf,
        text: &str,
        user: Option<&User>,
        help: &'static str,
    ) -> Result<Self, Fault> {
        let name = quoted(text);
        let access = executable(&path, text, help)?;
        let Some(user) = user else { return Self::for_default_user(path, &name, &access) };

        check_access(&name, &access, Some(user))?;
        let warning = if user.uid == 0 {
            None
        } else {
            capability_warning(&format!("the user {} cannot run {name}", user.name))
        };
        Ok(Self::examine(path, Some(user.clone()), warning))
    }

    /// Like [`Self::validate`], for a program with `sandbox = false`.
    pub(super) fn validate_unsandboxed(
        path: PathBuf,
        text: &str,
        user: &User,
        help: &'static str,
    ) -> Result<Self, Fault> {
        // The daemon cannot see such a file.
        if let Some(socket) = executor::socket()
            && HIDDEN_BY_UNIT.iter().any(|hidden| path.starts_with(hidden))
        {
            if let Some(what) = executor::refusal(socket, &path, user) {
                return Err(Fault::new(what, "`lvsd check` on that machine names the remedy"));
            }
            return Ok(Self { path, user: Some(user.clone()), warning: None, defect: None });
        }
        let mut runnable = Self::validate(path, text, Some(user), help)?;
        if executor::socket().is_none() && is_in_sandbox() {
            let what =
                format!("{} stays in the sandbox, because the unit of lvsd names no executor", quoted(text));
            runnable.warning = Some(Fault::new(what, "install the systemd units of this version"));
        }
        Ok(runnable)
    }

    /// Selects the default user, or root if only root can run the program.
    fn for_default_user(path: PathBuf, name: &str, access: &Access) -> Result<Self, Fault> {
        let user = default_user();
        if user.is_none() && can_change_user() {
            let what = "there is no user to run programs: neither `_lvsd` nor `nobody` exists";
            return Err(Fault::new(what, "create one with `useradd --system _lvsd`"));
        }
        let denial = user.as_ref().and_then(|user| permission_fault(name, access, user));

        if let Some(fault) = replacement_fault(name, access) {
            let would_run_as_root = denial.is_some() || is_unprivileged_root();
            if would_run_as_root {
                return Err(fault);
            }
            return Ok(Self::examine(path, user, Some(fault)));
        }

        if let Some(fault) = denial {
            if access.closed_to(&root()).is_some() {
                return Err(fault);
            }
            let what = format!("{}, so root runs it", fault.what);
            let help = format!("{}, or write user = \"root\"", fault.help);
            return Ok(Self::examine(path, None, Some(Fault::new(what, help))));
        }

        let warning = capability_warning(&format!("root runs {name}"));
        Ok(Self::examine(path, user, warning))
    }

    fn examine(path: PathBuf, user: Option<User>, warning: Option<Fault>) -> Self {
        let defect = Defect::find(&path, user.as_ref());
        Self { path, user, warning, defect }
    }
}

/// Checks that a program is an executable file and, for root, that the util-linux launchers are installed.
fn executable(path: &Path, text: &str, help: &'static str) -> Result<Access, Fault> {
    let name = quoted(text);
    if mode(path, text, "run", help)? & 0o111 == 0 {
        return Err(Fault::new(
            format!("{name} is not executable"),
            format!("run `chmod +x {}`", operand(&text)),
        ));
    }
    if geteuid().is_root()
        && let Some(absent) = LAUNCHERS.iter().find(|launcher| !Path::new(launcher).exists())
    {
        return Err(Fault::new(format!("{name} cannot be run without {absent}"), "install util-linux"));
    }
    Access::follow(path).map_err(|cause| Fault::new(format!("{name} cannot be run: {cause}"), help))
}

/// Fails if other users can replace a program, or if `user` cannot run it.
fn check_access(name: &str, access: &Access, user: Option<&User>) -> Result<(), Fault> {
    if let Some(fault) = replacement_fault(name, access) {
        return Err(fault);
    }
    if let Some(user) = user
        && let Some(fault) = permission_fault(name, access, user)
    {
        return Err(fault);
    }
    Ok(())
}

fn replacement_fault(name: &str, access: &Access) -> Option<Fault> {
    let Obstacle { at, remedy } = access.replaceable()?;
    Some(Fault::new(format!("other users can replace {name}, because they can change {at:?}"), remedy))
}

fn permission_fault(name: &str, access: &Access, user: &User) -> Option<Fault> {
    let Obstacle { at, remedy } = access.closed_to(user)?;
    let what = format!("the user {} cannot run {name}, because {at:?} is closed to it", user.name);
    Some(Fault::new(what, remedy))
}

/// Whether this process is root but lacks `CAP_SETUID` or `CAP_SETGID`, as under an outdated `lvsd.service`.
fn is_unprivileged_root() -> bool {
    geteuid().is_root() && !can_change_user()
}

/// Whether this process runs in a systemd unit with `NoNewPrivileges=`.
fn is_in_sandbox() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    env::var_os("INVOCATION_ID").is_some() && status.lines().any(|line| line == "NoNewPrivs:\t1")
}

/// Warns about a `consequence` if this process is root but cannot run programs as another user.
fn capability_warning(consequence: &str) -> Option<Fault> {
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
            let account = users::find(name).ok().flatten();
            Some(account.ok_or_else(|| format!("there is no user {name}"))?)
        }
    };
    admit_program(path, user.as_ref())
}

/// Checks that `user` can run a program, and that no other user can replace it.
pub fn admit_program(path: &Path, user: Option<&User>) -> Result<(), String> {
    let text = path.to_string_lossy();
    let path = absolute(PathBuf::from(&*text));
    let access = executable(&path, &text, "").map_err(|fault| fault.what)?;
    check_access(&quoted(&text), &access, user).map_err(|fault| fault.what)
}

/// Says who else can replace the script of an interpreter. lvsd itself checks only the interpreter.
#[must_use]
pub fn replacement_risk(script: &Path) -> Option<String> {
    let access = Access::follow(script).ok()?;
    let Fault { what, help } = replacement_fault(&quoted(&script.to_string_lossy()), &access)?;
    Some(format!("{what}; {help}"))
}

/// Checks that only root can change the files in the value of a loader variable.
pub(super) fn check_libraries(value: &str) -> Result<(), Fault> {
    for entry in value.split([':', ';', ' ']) {
        // Programs start in the directory `/`.
        let path = Path::new("/").join(entry);
        let is_safe = Access::follow(&path).is_ok_and(|access| access.is_only_for_root());
        if !is_safe {
            let path = path.to_string_lossy();
            let what = format!("root would load what other users can change: {path:?}");
            return Err(Fault::new(what, "use files that only root can change, or another `user`"));
        }
    }
    Ok(())
}
