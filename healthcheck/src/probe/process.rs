//! Looks for a process in `/proc`.
//!
//! `ProtectProc=invisible` hides nothing from the group root, so the daemon sees processes that its monitor programs do not. It reads only
//! `comm` and `stat`: `exe` needs `CAP_SYS_PTRACE`, and `cmdline` blocks while a process waits for its memory.

use std::path::Path;
use std::{fs, io};

use super::{Attempt, ProbeResult, Result, in_background};
use crate::Code;
use crate::shortage::{self, SHORTAGE};

/// How many bytes of a program's name the kernel keeps: `TASK_COMM_LEN` without the NUL.
const MAX_NAME: usize = 15;

pub(super) async fn check(attempt: &Attempt<'_>, name: &str) -> Result {
    let name = name.to_owned();
    let found =
        attempt.step(Code::ExecFail, "no list of processes", in_background(move || find(&name))).await?;
    found.map_err(|error| {
        let result = ProbeResult::io_error(Code::ExecFail, &error);
        ProbeResult { detail: format!("cannot read /proc: {}", result.detail).into(), ..result }
    })
}

fn find(name: &str) -> io::Result<ProbeResult> {
    let mut failure = format!("no process is named {name}");
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Ok(id) = entry.file_name().to_string_lossy().parse::<u32>() else { continue };
        match state_if_named(&entry.path(), name.as_bytes()) {
            Err(error) if shortage::kind(&error) == SHORTAGE => return Err(error),
            // A process can end at any time, and is a zombie until its parent has noticed.
            Err(_) | Ok(None | Some(b'Z' | b'X')) => {}
            Ok(Some(b'T')) => failure = format!("process {id} is stopped"),
            Ok(Some(_)) => return Ok(ProbeResult::new(Code::ExecOk, format!("process {id}"))),
        }
    }
    Ok(ProbeResult::new(Code::ExecFail, failure))
}

/// The letter for the state of a process, as `ps` shows it.
fn state_if_named(process: &Path, name: &[u8]) -> io::Result<Option<u8>> {
    let own_name = fs::read(process.join("comm"))?;
    if !own_name.strip_suffix(b"\n").unwrap_or(&own_name).iter().take(MAX_NAME).eq(name.iter().take(MAX_NAME))
    {
        return Ok(None);
    }
    Ok(Stat::read(process)?.map(|stat| stat.state))
}

/// Fields of `/proc/PID/stat`.
struct Stat {
    state: u8,
    /// In clock ticks since the boot.
    start_time: u64,
}

impl Stat {
    fn read(process: &Path) -> io::Result<Option<Self>> {
        Ok(Self::parse(&String::from_utf8_lossy(&fs::read(process.join("stat"))?)))
    }

    fn parse(text: &str) -> Option<Self> {
        // The state follows the name, which is in parentheses and can contain some.
        let mut fields = text.rsplit(')').next()?.split_ascii_whitespace();
        let state = fields.next()?.bytes().next()?;
        // The state is field 3 in proc(5), and the start time is field 22.
        let start_time = fields.nth(18)?.parse().ok()?;
        Some(Self { state, start_time })
    }
}

/// A process. Its start time tells it from a later process with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: u32,
    start_time: u64,
}

impl Process {
    /// The process with this id, unless it is stopped or a zombie.
    pub(super) fn running(id: u32) -> Option<Self> {
        let stat = Stat::read(Path::new(&format!("/proc/{id}"))).ok()??;
        let runs = !matches!(stat.state, b'T' | b'Z' | b'X');
        runs.then_some(Self { id, start_time: stat.start_time })
    }
}
