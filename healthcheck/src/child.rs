//! Runs a program without a shell, in a process group of its own, and kills it together with the processes it started.
//!
//! setpriv(1) changes the user and removes capabilities. If the standard library did it, this process would fork, which
//! takes 30 ms with 300 MiB of memory and delays its other threads.
//!
//! A program without [`Program::sandbox`] can leave a server running. If this process has restrictions, the `executor` starts that program.

pub mod executor;
mod leftovers;

use std::env;
use std::fs;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::{LazyLock, Once, OnceLock};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, geteuid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, ChildStdin, Command};
use tokio::task::spawn_blocking;
use tokio::time::{self, Instant, timeout_at};

use crate::{User, shortage};

/// How many bytes of a child process's output are kept. The rest is read and discarded.
pub const MAX_OUTPUT: usize = 64 * 1024;

/// The `PATH` environment variable of monitor and alert programs.
pub const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const SETPRIV: &str = "/usr/bin/setpriv";
const CHOOM: &str = "/usr/bin/choom";

const ENV: &str = "/usr/bin/env";

/// The executables through which this process starts programs. Both are part of util-linux.
pub const LAUNCHERS: [&str; 2] = [SETPRIV, CHOOM];

/// The bits of `CAP_SETGID` and `CAP_SETUID`.
///
/// Source: `linux/capability.h`.
const CHANGE_USER: u64 = 1 << 6 | 1 << 7;

/// Variables with which glibc loads code or data into any program, besides `LD_*`.
///
/// Source: `sysdeps/generic/unsecvars.h` in glibc. The other variables there do not affect setpriv.
const LOADED_BY_GLIBC: [&str; 4] = ["GCONV_PATH", "GLIBC_TUNABLES", "LOCPATH", "NLSPATH"];

/// The variables with which systemd addresses this process. A server that inherited them would take itself for the unit's main process.
const SET_BY_SYSTEMD: [&str; 6] =
    ["INVOCATION_ID", "JOURNAL_STREAM", "NOTIFY_SOCKET", "SYSTEMD_EXEC_PID", "WATCHDOG_PID", "WATCHDOG_USEC"];

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(1);

/// Sets close-on-exec on the file descriptors that this process inherited, before the first program starts, so that they do not leak to
/// programs. Rust opens all other files with `O_CLOEXEC`.
static SET_CLOEXEC: Once = Once::new();

/// Finds a user by name, and waits for at most the given time.
pub type UserLookup = fn(&str, Duration) -> Option<User>;

static USER_LOOKUP: OnceLock<UserLookup> = OnceLock::new();

/// Installs the lookup that refreshes a user's groups when a program starts. Only the first call has an effect.
pub fn set_user_lookup(lookup: UserLookup) {
    USER_LOOKUP.get_or_init(|| lookup);
}

/// Returns the user with its current groups. `None` if the user is not found in time, or if the name now has another UID.
async fn with_current_groups(user: Option<&User>, timeout: Duration) -> Option<User> {
    let user = user?;
    if !can_change_user() {
        return None;
    }
    let lookup = USER_LOOKUP.get()?;
    let name = user.name.clone();
    // A directory service that hangs must leave the program enough time.
    let task = spawn_blocking(move || lookup(&name, timeout / 10));
    let Ok(Ok(Some(found))) = time::timeout(timeout / 2, task).await else { return None };
    if found.uid != user.uid {
        return None;
    }
    Some(with_groups_of(user, found))
}

/// Adds to `found` the groups that the user had when the configuration was loaded. The C library silently omits the groups of a directory
/// service that refuses connections.
fn with_groups_of(loaded: &User, mut found: User) -> User {
    let is_missing = |group: &&crate::Group| found.other_groups.iter().all(|other| other.gid != group.gid);
    let missing: Vec<_> = loaded.other_groups.iter().filter(is_missing).cloned().collect();
    found.other_groups.extend(missing);
    found
}

/// An external program to run as a child process, such as a monitor or an alert program.
#[derive(Clone, Copy, Debug)]
pub struct Program<'a> {
    /// The path of the program's executable file.
    pub path: &'a Path,
    /// The program's arguments.
    pub arguments: &'a [String],
    /// The program's environment, in addition to `PATH`. Only a program without `sandbox` inherits further variables.
    pub environment: &'a [(String, String)],
    /// The bytes for the program's standard input. If empty, standard input is `/dev/null`.
    pub input: &'a [u8],
    /// The user to run the program as; `None` keeps the user of this process. Only root can run programs as other users.
    pub user: Option<&'a User>,
    /// Whether the program has the restrictions of this process, and its children end with it.
    pub sandbox: bool,
}

impl Program<'_> {
    /// Builds the setpriv command. The program has no capabilities, and in the sandbox cannot gain any through set-user-ID executables.
    /// Only a program that runs as root keeps the capabilities of this process.
    fn command(&self) -> io::Result<Command> {
        let mut command = Command::new(SETPRIV);
        if self.sandbox {
            command.arg("--no-new-privs");
        }
        // The bounding set must stay: programs with file capabilities, such as ping, do not start without it.
        command.arg("--inh-caps=-all");
        match self.user {
            Some(user) if can_change_user() => {
                command.args(identity(user));
            }
            Some(user) if user.uid != geteuid().as_raw() => {
                let reason = format!("running programs as {} needs CAP_SETUID and CAP_SETGID", user.name);
                return Err(io::Error::other(reason));
            }
            _ => {}
        }
        command.arg("--");
        if is_protected_from_oom_killer() {
            command.args([CHOOM, "-n", "0", "--"]);
        }

        // setpriv starts as root and must not load foreign code, so `env` sets loader variables after the change of user. The other
        // variables may hold passwords and stay in the environment, which, unlike arguments, other users cannot read.
        let (loader_variables, other_variables): (Vec<_>, Vec<_>) =
            self.environment.iter().partition(|(name, _)| affects_loader(name));
        if !loader_variables.is_empty() {
            command.arg(ENV).args(loader_variables.iter().map(|(name, value)| format!("{name}={value}")));
            // `env` would mistake a path that contains `=` for another variable assignment.
            if self.path.as_os_str().as_encoded_bytes().contains(&b'=') {
                command.args(["/bin/sh", "-c", "exec \"$0\" \"$@\""]);
            }
        }
        command.arg(self.path).args(self.arguments);
        self.inherit_environment(&mut command);
        command.envs(other_variables.iter().map(|(name, value)| (name, value)));
        Ok(command)
    }

    fn inherit_environment(&self, command: &mut Command) {
        if self.sandbox {
            command.env_clear();
        }
        for name in SET_BY_SYSTEMD {
            command.env_remove(name);
        }
        if self.sandbox || env::var_os("PATH").is_none() {
            command.env("PATH", SEARCH_PATH);
        }
    }
}

/// The setpriv options that switch to a user. They avoid directory services if the user and its group are in `/etc`: setpriv would query
/// all NSS services for `--init-groups`, and for a numeric group such as `995`, which it looks up as a name.
fn identity(user: &User) -> [String; 3] {
    let word = |group: &crate::Group| group.name.clone().unwrap_or_else(|| group.gid.to_string());
    let group = word(&user.group);
    let others = user.other_groups.iter().map(word).collect::<Vec<_>>();
    let others = if others.is_empty() {
        "--clear-groups".to_owned()
    } else {
        format!("--groups={}", others.join(","))
    };
    [format!("--reuid={}", user.name), format!("--regid={group}"), others]
}

/// Whether setpriv accepts names for supplementary groups. Versions that do also look numbers up as names. The first call runs setpriv to
/// find out.
#[must_use]
pub fn takes_group_names() -> bool {
    static TAKES_NAMES: LazyLock<bool> = LazyLock::new(|| {
        let output = std::process::Command::new(SETPRIV).args(["--groups=root", "--version"]).output();
        output.is_ok_and(|output| output.status.success())
    });
    *TAKES_NAMES
}

/// Whether this process can run programs as other users: it is root, and systemd or a container has not taken that right from it.
#[must_use]
pub fn can_change_user() -> bool {
    static CAN_CHANGE_USER: LazyLock<bool> = LazyLock::new(|| {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bounding_set = status.lines().find_map(|line| line.strip_prefix("CapBnd:"));
        let bounding_set = bounding_set.and_then(|set| u64::from_str_radix(set.trim(), 16).ok());
        geteuid().is_root() && bounding_set.is_none_or(|set| set & CHANGE_USER == CHANGE_USER)
    });
    *CAN_CHANGE_USER
}

/// Whether a variable makes glibc load code or data when a program starts.
#[must_use]
pub fn affects_loader(name: &str) -> bool {
    name.starts_with("LD_") || LOADED_BY_GLIBC.contains(&name)
}

/// Whether this process has a negative `oom_score_adj`, which programs must not inherit. Any other score is left alone, because only
/// privileged processes can always lower a positive score.
fn is_protected_from_oom_killer() -> bool {
    fs::read_to_string("/proc/self/oom_score_adj").is_ok_and(|score| score.starts_with('-'))
}

/// How a child process ended, and what it printed.
#[derive(Debug)]
pub struct Run {
    /// How the program ended.
    pub end: End,
    /// The first [`MAX_OUTPUT`] bytes of the program's combined standard output and standard error.
    pub output: Vec<u8>,
}

impl Run {
    /// Returns an error that quotes the first line of the program's output, unless the exit status is 0.
    pub fn into_result(self) -> Result<(), String> {
        let Self { end, output } = self;
        match String::from_utf8_lossy(&output).trim().lines().next() {
            _ if end.is_success() => Ok(()),
            Some(line) => Err(format!("{end}: {line:?}")),
            None => Err(end.to_string()),
        }
    }

    /// Turns a failure into `End::NotStarted` if the output is an error message of setpriv or choom.
    fn or_error_of_launcher(self) -> Self {
        let output = self.output.as_slice();
        match output.strip_prefix(b"setpriv: ").or_else(|| output.strip_prefix(b"choom: ")) {
            Some(reason) if !self.end.is_success() => {
                let reason = String::from_utf8_lossy(reason).trim_end().to_owned();
                Self { end: End::NotStarted(io::Error::other(reason)), output: Vec::new() }
            }
            _ => self,
        }
    }
}

/// How a program ended.
#[derive(Debug, strum::Display)]
pub enum End {
    /// The program exited with this status.
    #[strum(to_string = "exit status {0}")]
    Status(i32),
    /// The program was killed by this signal.
    #[strum(to_string = "killed by signal {0}")]
    Signal(i32),
    /// The program did not end within this timeout, and was killed.
    #[strum(to_string = "did not end within {0:?}")]
    TimedOut(Duration),
    /// The program could not be started.
    #[strum(to_string = "could not be started: {0}")]
    NotStarted(io::Error),
}

impl End {
    /// Whether the exit status is 0.
    #[must_use]
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Status(0))
    }
}

impl From<ExitStatus> for End {
    fn from(status: ExitStatus) -> Self {
        status.code().map_or_else(|| Self::Signal(status.signal().unwrap_or_default()), Self::Status)
    }
}

/// Runs a program.
///
/// After `timeout`, the whole process group gets SIGTERM, and one second later
/// SIGKILL. Processes that the program left behind may write to its output until then, and are killed as well. If the
/// future is dropped, the process group is killed at once.
///
/// A program without `sandbox` that ends in time keeps the processes that it has left behind.
pub async fn run(program: Program<'_>, timeout: Duration) -> Run {
    let deadline = Instant::now() + timeout;
    let user = with_current_groups(program.user, timeout).await;
    let program = Program { user: user.as_ref().or(program.user), ..program };
    if !program.sandbox
        && let Some(socket) = executor::socket()
    {
        return executor::call(socket, program, timeout).await;
    }
    run_here(program, deadline, timeout).await
}

async fn run_here(program: Program<'_>, deadline: Instant, timeout: Duration) -> Run {
    let command = program.command();
    let has_input = !program.input.is_empty();
    // Spawning can block on the disk that holds setpriv, so keep it off the runtime's thread.
    let started = timeout_at(deadline, spawn_blocking(move || Running::start(command?, has_input))).await;
    match started.map(|result| result?) {
        Ok(Ok(running)) => running.finish(program, deadline, timeout).await.or_error_of_launcher(),
        Ok(Err(cause)) => Run { end: End::NotStarted(cause), output: Vec::new() },
        Err(_) => Run { end: End::TimedOut(timeout), output: Vec::new() },
    }
}

/// A process group that is killed on drop.
///
/// The kernel may reuse the group ID once the group is empty and its leader has been reaped. The last signal follows too soon after that
/// for PIDs to wrap around.
struct Group(Option<Pid>);

impl Group {
    fn signal(&self, signal: Signal) {
        let Some(leader) = self.0 else { return };
        // `killpg` fails if the group is already empty, which is harmless.
        killpg(leader, signal).ok();
    }

    /// Lets the processes of the group continue.
    fn spare(&mut self) {
        self.0 = None;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
    }
}

struct Running {
    // The group must be dropped first: dropping `leader` may reap the process, which frees the group ID for reuse.
    group: Group,
    leader: Child,
    pipe: Receiver,
    output: Vec<u8>,
}

impl Running {
    fn start(mut command: Command, has_input: bool) -> io::Result<Self> {
        SET_CLOEXEC.call_once(|| close_fds::set_fds_cloexec(3, &[]));
        let (reader, writer) = io::pipe()?;
        let pipe = Receiver::from_owned_fd(reader.into())?;
        let leader = command
            .current_dir("/")
            .stdin(if has_input { Stdio::piped() } else { Stdio::null() })
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .process_group(0)
            .spawn()
            .map_err(|cause| io::Error::new(shortage::kind(&cause), format!("{SETPRIV}: {cause}")))?;
        let number = leader.id().and_then(|id| i32::try_from(id).ok());
        let group = number.map(|number| Group(Some(Pid::from_raw(number)))).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { group, leader, pipe, output: Vec::new() })
    }

    async fn finish(mut self, program: Program<'_>, deadline: Instant, timeout: Duration) -> Run {
        let stdin = self.leader.stdin.take();
        let ended = async {
            let waited =
                async { if program.sandbox { self.wait().await } else { self.wait_for_leader().await } };
            let ((), status) = tokio::join!(write_input(stdin, program.input), waited);
            status
        };
        let Ok(status) = timeout_at(deadline, ended).await else {
            let end = self.stop().await.unwrap_or(End::TimedOut(timeout));
            return Run { end, output: self.output };
        };
        if !program.sandbox {
            self.group.spare();
            leftovers::finish_output(self.pipe, &mut self.output);
        }
        Run { end: status.map_or_else(End::NotStarted, End::from), output: self.output }
    }

    /// Waits until the leader of the process group has ended. A server that it has started can keep the output open.
    async fn wait_for_leader(&mut self) -> io::Result<ExitStatus> {
        tokio::select! {
            () = read_output(&mut self.pipe, &mut self.output) => self.leader.wait().await,
            status = self.leader.wait() => status,
        }
    }

    /// Waits until the leader of the process group has ended and its output is closed.
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        let ((), status) = tokio::join!(read_output(&mut self.pipe, &mut self.output), self.leader.wait());
        status
    }

    /// Sends SIGTERM to the process group and waits for up to `GRACE`. Returns how the leader ended if it had exited before the signal.
    async fn stop(&mut self) -> Option<End> {
        let ended = self.leader.try_wait().ok().flatten().map(End::from);
        self.group.signal(Signal::SIGTERM);
        // Processes that are left are killed with the group. They are not waited for, because a process that is blocked
        // in the kernel does not end at once.
        let _ = time::timeout(GRACE, self.wait()).await;
        ended
    }
}

/// Writes to the standard input of a child process, which may ignore it.
async fn write_input(stdin: Option<ChildStdin>, input: &[u8]) {
    if let Some(mut stdin) = stdin {
        let _ = stdin.write_all(input).await;
    }
}

/// Reads the whole output of a child process and keeps the first [`MAX_OUTPUT`] bytes.
async fn read_output(pipe: &mut Receiver, kept: &mut Vec<u8>) {
    let mut chunk = [0; 4096];
    while let Ok(count @ 1..) = pipe.read(&mut chunk).await {
        let room = MAX_OUTPUT.saturating_sub(kept.len());
        kept.extend(chunk.iter().take(count.min(room)));
    }
}

#[cfg(test)]
mod tests;
