//! Checks that a network interface of this machine is up and has a carrier.

use std::io;

use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::{InterfaceFlags, if_indextoname};

use super::{Attempt, ProbeResult, Result, in_background};
use crate::{Code, interface_index};

pub(super) async fn check(attempt: &Attempt<'_>, name: &str) -> Result {
    let name = name.to_owned();
    let state =
        attempt.step(Code::ExecFail, "no list of interfaces", in_background(move || read(&name))).await?;
    state.map_err(|error| ProbeResult::io_error(Code::ExecFail, &error))
}

fn read(name: &str) -> io::Result<ProbeResult> {
    let (code, state) = match flags(name)? {
        None => (Code::ExecFail, "does not exist"),
        Some(flags) if !flags.contains(InterfaceFlags::IFF_UP) => (Code::ExecFail, "is down"),
        Some(flags) if !flags.contains(InterfaceFlags::IFF_RUNNING) => (Code::ExecFail, "has no carrier"),
        Some(_) => (Code::ExecOk, "has a carrier"),
    };
    Ok(ProbeResult::new(code, format!("{name} {state}")))
}

fn flags(name: &str) -> io::Result<Option<InterfaceFlags>> {
    // Only this call knows alternative names.
    let index = match interface_index(name) {
        Err(Errno::ENODEV) => return Ok(None),
        index => index?,
    };
    let primary = if_indextoname(index)?;
    let entry = getifaddrs()?.find(|entry| entry.interface_name.as_bytes() == primary.as_bytes());
    Ok(entry.map(|entry| entry.flags))
}
