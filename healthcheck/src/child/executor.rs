//! Runs programs outside the daemon's sandbox, in a process of another systemd unit.
//!
//! Each run has its own connection to a Unix socket that only root can open. The daemon sends a `Request` as one line of JSON, and gets an
//! `Answer`. If the connection ends earlier, the executor kills the program. A cancelled run and the death of the daemon thus have the same
//! effect as inside the sandbox.

use std::env;
use std::io::{self, Write as _};
use std::os::unix::net;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use nix::unistd::geteuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::{self, Instant};

use super::{End, GRACE, Program, Run, run_here};
use crate::User;
use crate::shortage::{self, SHORTAGE};

/// The variable in which the daemon's unit names the socket of the executor.
pub const SOCKET_VARIABLE: &str = "LVSD_EXECUTOR";

/// Above the kernel's usual limit of 2 MiB for arguments and environment, with room for the escapes of JSON.
const MAX_LINE: u64 = 16 << 20;

/// How long the load of a file waits for the executor, which may have to start first.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);

/// Says why a user must not run a program, if there is a reason. It may block.
pub type Admission = fn(&Path, Option<&User>) -> Result<(), String>;

#[derive(Serialize, Deserialize)]
struct Request {
    path: PathBuf,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    user: Option<User>,
    timeout: Duration,
    /// Asks only whether the executor would run the program.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Serialize, Deserialize)]
struct Answer {
    end: Ending,
    output: String,
}

/// An [`End`] on the socket.
#[derive(Serialize, Deserialize)]
enum Ending {
    Status(i32),
    Signal(i32),
    TimedOut(Duration),
    NotStarted { cause: String, is_shortage: bool },
}

impl From<Run> for Answer {
    fn from(run: Run) -> Self {
        let end = match run.end {
            End::Status(status) => Ending::Status(status),
            End::Signal(signal) => Ending::Signal(signal),
            End::TimedOut(timeout) => Ending::TimedOut(timeout),
            End::NotStarted(error) => Ending::NotStarted {
                cause: error.to_string(),
                is_shortage: shortage::kind(&error) == SHORTAGE,
            },
        };
        Self { end, output: String::from_utf8_lossy(&run.output).into_owned() }
    }
}

impl From<Answer> for Run {
    fn from(answer: Answer) -> Self {
        let end = match answer.end {
            Ending::Status(status) => End::Status(status),
            Ending::Signal(signal) => End::Signal(signal),
            Ending::TimedOut(timeout) => End::TimedOut(timeout),
            Ending::NotStarted { cause, is_shortage: true } => {
                End::NotStarted(io::Error::new(SHORTAGE, cause))
            }
            Ending::NotStarted { cause, is_shortage: false } => End::NotStarted(io::Error::other(cause)),
        };
        Self { end, output: answer.output.into_bytes() }
    }
}

/// The socket of the executor. `None` outside the daemon's unit, where this process starts all programs itself.
#[must_use]
pub fn socket() -> Option<&'static Path> {
    static SOCKET: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| env::var_os(SOCKET_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from));
    SOCKET.as_deref()
}

/// Makes systemd start the executor now. systemd starts no unit during a shutdown, when the daemon still has programs to run.
pub async fn activate() {
    if let Some(socket) = socket() {
        let _ = UnixStream::connect(socket).await;
    }
}

/// Why the executor would not run a program that the daemon cannot see. `None` also if the executor does not answer. This function blocks.
#[must_use]
pub fn refusal(socket: &Path, path: &Path, user: &User) -> Option<String> {
    let request = Request {
        path: path.to_owned(),
        arguments: Vec::new(),
        environment: Vec::new(),
        user: Some(user.clone()),
        timeout: ADMISSION_TIMEOUT,
        dry_run: true,
    };
    let mut stream = net::UnixStream::connect(socket).ok()?;
    stream.set_read_timeout(Some(ADMISSION_TIMEOUT)).ok()?;
    stream.write_all(&line_of(&request).ok()?).ok()?;
    match serde_json::from_reader(io::BufReader::new(stream)).ok()? {
        Answer { end: Ending::NotStarted { cause, .. }, .. } => Some(cause),
        Answer { .. } => None,
    }
}

/// Has the executor run a program, which gets no input.
pub(super) async fn call(socket: &Path, program: Program<'_>, timeout: Duration) -> Run {
    let request = Request {
        path: program.path.to_owned(),
        arguments: program.arguments.to_vec(),
        environment: program.environment.to_vec(),
        user: program.user.cloned(),
        timeout,
        dry_run: false,
    };
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        send(&mut stream, &request).await?;
        receive::<Answer>(&mut stream).await
    };
    // The executor answers at most one `GRACE` after the timeout. The second one covers its start.
    let cause = match time::timeout(timeout + GRACE * 2, exchange).await {
        Ok(Ok(answer)) => return answer.into(),
        Ok(Err(cause)) => cause,
        Err(_) => io::ErrorKind::TimedOut.into(),
    };
    let text = format!("the executor does not answer ({cause}); see `systemctl status 'lvsd-executor.*'`");
    Run { end: End::NotStarted(io::Error::new(shortage::kind(&cause), text)), output: Vec::new() }
}

/// Runs the program that one connection asks for. Dropping the future kills that program.
pub async fn serve(mut stream: UnixStream, admit: Admission) -> io::Result<()> {
    // The mode of the socket keeps other users out too, but an operator can change it.
    if stream.peer_cred()?.uid() != geteuid().as_raw() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let request = receive(&mut stream).await?;
    let run = tokio::select! {
        run = execute(&request, admit) => run,
        _ = stream.read_u8() => return Ok(()),
    };
    send(&mut stream, &Answer::from(run)).await
}

async fn execute(request: &Request, admit: Admission) -> Run {
    let Request { path, arguments, environment, user, timeout, dry_run } = request;
    let deadline = Instant::now().checked_add(*timeout).unwrap_or_else(Instant::now);
    let admission = {
        let path = path.clone();
        let user = user.clone();
        spawn_blocking(move || admit(&path, user.as_ref()))
    };
    if let Err(reason) = admission.await.unwrap_or_else(|error| Err(error.to_string())) {
        return Run { end: End::NotStarted(io::Error::other(reason)), output: Vec::new() };
    }
    if *dry_run {
        return Run { end: End::Status(0), output: Vec::new() };
    }
    let program = Program { path, arguments, environment, input: &[], user: user.as_ref(), sandbox: false };
    run_here(program, deadline, *timeout).await
}

async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(&line_of(message)?).await
}

fn line_of(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(MAX_LINE)).read_until(b'\n', &mut line).await?;
    if !line.ends_with(b"\n") {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(serde_json::from_slice(&line)?)
}

#[cfg(test)]
mod tests;
