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
    // The state follows the name, which is in parentheses and can contain some.
    let stat = fs::read(process.join("stat"))?;
    Ok(stat.rsplit(|&byte| byte == b')').next().and_then(|fields| fields.get(1)).copied())
}
