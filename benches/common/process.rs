//! The resources that processes use.

use std::fs;
use std::time::Duration;

use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

use crate::Outcome;

/// Returns the user and system time of a process, including that of threads that have ended.
pub fn processor_time(process: u32) -> Outcome<Duration> {
    Ok(clock_getcpuclockid(Pid::from_raw(process.cast_signed()))?.now()?.into())
}

pub fn total_processor_time(processes: &[u32]) -> Outcome<Duration> {
    processes.iter().copied().map(processor_time).sum()
}

/// Returns the resident memory of a process in bytes.
pub fn resident(process: u32) -> Outcome<u64> {
    memory(process, "VmRSS:")
}

/// Returns the resident memory of a process in bytes, without the pages of files such as the program, which the kernel can drop.
pub fn anonymous(process: u32) -> Outcome<u64> {
    memory(process, "RssAnon:")
}

/// Returns the most resident memory of a process since the previous call, in bytes.
pub fn take_peak(process: u32) -> Outcome<u64> {
    let peak = memory(process, "VmHWM:")?;
    // Source: proc(5).
    fs::write(format!("/proc/{process}/clear_refs"), "5")?;
    Ok(peak)
}

fn memory(process: u32, field: &str) -> Outcome<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).ok_or("the process has ended")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? * 1024)
}

/// Returns a process and all its descendants.
pub fn with_descendants(process: u32) -> Vec<u32> {
    let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap_or_default();
    let children = children.split_whitespace().filter_map(|child| child.parse().ok());
    [process].into_iter().chain(children.flat_map(with_descendants)).collect()
}
