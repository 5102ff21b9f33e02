//! Attaches programs by tcx (Linux 6.6), whose programs run before all `tc` filters.
//!
//! Pinned links outlive the daemon. A program that is attached without a link does so too, but a later process would need `CAP_SYS_ADMIN`
//! to remove it.

use std::path::PathBuf;
use std::{fs, io};

use super::directory;
use super::tc::Hook;
use crate::bpf::{self, Link, Program};

/// lvsd's program at one hook.
#[derive(Debug)]
pub(super) struct Attached {
    pub(super) hook: Hook,
    pub(super) program: u32,
    /// Keeps the program attached if the downgrade of a package removes the pin, until a `tc` filter replaces it.
    _link: Link,
}

/// The IDs of the programs at a hook, in the order in which they run. Fails if the kernel has no tcx.
pub(super) fn programs(interface: u32, hook: Hook) -> io::Result<Vec<u32>> {
    bpf::query(interface, attach_type(hook))
}

/// Whether a program other than lvsd's is at this hook.
pub(super) fn has_foreign_program(interface: u32, hook: Hook) -> bool {
    let count = programs(interface, hook).unwrap_or_default().len();
    count > 1 || (count == 1 && !is_pinned(interface, hook))
}

pub(super) fn has_pins(interface: u32) -> bool {
    Hook::BOTH.into_iter().all(|hook| is_pinned(interface, hook))
}

fn is_pinned(interface: u32, hook: Hook) -> bool {
    pin(interface, hook).is_ok_and(|pin| pin.exists())
}

/// Attaches a program before all others, in place of lvsd's earlier program. Packets are never without a filter meanwhile.
pub(super) fn attach(interface: u32, hook: Hook, program: &Program) -> io::Result<Attached> {
    // Unlike a new link, an update waits for no grace period of RCU. A restart has little time.
    if let Ok(link) = Link::open(&pin(interface, hook)?)
        && programs(interface, hook)?.first() == Some(&link.program()?)
    {
        link.update(program)?;
        return Ok(Attached { hook, program: program.id, _link: link });
    }
    let link = Link::create(program, interface, attach_type(hook))?;
    let former = unpin(interface, hook)?;
    link.pin(&pin(interface, hook)?)?;
    if let Some(former) = former {
        former.detach()?;
    }
    Ok(Attached { hook, program: program.id, _link: link })
}

/// Removes lvsd's program from a hook, if it is attached.
pub(super) fn detach(interface: u32, hook: Hook) -> io::Result<()> {
    unpin(interface, hook)?.map_or(Ok(()), Link::detach)
}

fn unpin(interface: u32, hook: Hook) -> io::Result<Option<Link>> {
    let pin = pin(interface, hook)?;
    if !pin.exists() {
        return Ok(None);
    }
    let link = Link::open(&pin)?;
    fs::remove_file(pin)?;
    Ok(Some(link))
}

/// The scripts in `packaging` know the start of this name.
fn pin(interface: u32, hook: Hook) -> io::Result<PathBuf> {
    Ok(directory()?.join(format!("tcx-{interface}-{hook}")))
}

/// `BPF_TCX_INGRESS` and `BPF_TCX_EGRESS` in the kernel's `include/uapi/linux/bpf.h`.
const fn attach_type(hook: Hook) -> u32 {
    match hook {
        Hook::Ingress => 46,
        Hook::Egress => 47,
    }
}
