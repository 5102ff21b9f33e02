//! Keeps the programs attached to interfaces, by `tc` or by tcx.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use aya::maps::MapData;
use support::format::error_text;

use super::tc::{Hook, Tc};
use super::{Error, Programs, load_programs, tcx};
use crate::bpf::Object;

/// All keys are indices of interfaces.
#[derive(Debug)]
pub(super) struct Attachments {
    tc: Tc,
    /// The programs for `tc`.
    pub(super) programs: Programs,
    /// Each attachment by tcx loads its own programs: a hook refuses the same program twice, also while its position changes.
    object: Object,
    /// The maps of `object` that nothing else keeps open.
    _maps: [MapData; 2],
    /// `tcx` of `[host]`.
    tcx: Option<bool>,
    attached: BTreeMap<u32, Attachment>,
    /// The attachments that wait for their replacement. A link without a pin ends when it is dropped.
    outdated: BTreeMap<u32, Attachment>,
    /// Why packets can bypass the attached programs.
    bypasses: BTreeMap<u32, String>,
    /// Why tcx has failed. These interfaces use `tc` until the next reload.
    tcx_errors: BTreeMap<u32, String>,
    has_qdisc: BTreeSet<u32>,
}

#[derive(Debug)]
enum Attachment {
    Tc(&'static [Hook]),
    Tcx(Vec<tcx::Attached>),
}

#[derive(PartialEq)]
enum Condition {
    Intact,
    /// The programs still run, but not in the wanted way or position.
    Outdated,
    Removed,
}

impl Attachments {
    pub(super) fn new(object: Object, maps: [MapData; 2]) -> Result<Self, Error> {
        Ok(Self {
            tc: Tc::open().map_err(Error::new("open a netlink socket"))?,
            programs: load_programs(&object)?,
            object,
            _maps: maps,
            tcx: None,
            attached: BTreeMap::new(),
            outdated: BTreeMap::new(),
            bypasses: BTreeMap::new(),
            tcx_errors: BTreeMap::new(),
            has_qdisc: BTreeSet::new(),
        })
    }

    pub(super) fn set_tcx(&mut self, tcx: Option<bool>) {
        self.tcx = tcx;
        // Without tcx in the kernel, another attempt is useless.
        self.tcx_errors.retain(|interface, _| tcx::programs(*interface, Hook::Ingress).is_err());
    }

    pub(super) fn lacks_pin(&self) -> bool {
        let mut by_tcx =
            self.attached.iter().filter(|(_, attachment)| matches!(attachment, Attachment::Tcx(_)));
        by_tcx.any(|(interface, _)| !tcx::has_pins(*interface))
    }

    pub(super) fn wants_tcx(&self, interface: u32) -> bool {
        if self.tcx_errors.contains_key(&interface) {
            return false;
        }
        self.tcx
            .unwrap_or_else(|| Hook::BOTH.into_iter().any(|hook| tcx::has_foreign_program(interface, hook)))
    }

    /// Does the steps of [`attach`](Self::attach) that wait for a grace period of RCU. `attach` repeats failed steps, and reports the error.
    pub(super) fn prepare(&mut self, interface: u32) {
        if self.wants_tcx(interface) {
            let _ = self.attach(interface);
        } else if !self.has_qdisc.contains(&interface) {
            self.has_qdisc.insert(interface);
            let _ = self.tc.hooks(interface);
        }
    }

    pub(super) fn attach(&mut self, interface: u32) -> Result<(), Error> {
        if self.attached.contains_key(&interface) {
            return Ok(());
        }
        if self.wants_tcx(interface) {
            let Err(error) = self.attach_by_tcx(interface) else { return Ok(()) };
            let error = error_text(&error);
            tracing::warn!(error, "the filter that enforces leases uses tc on interface {interface}");
            self.tcx_errors.insert(interface, error);
        }
        self.attach_by_tc(interface).map_err(Error::new("attach the filter that enforces leases"))
    }

    fn attach_by_tcx(&mut self, interface: u32) -> Result<(), Error> {
        tcx::programs(interface, Hook::Ingress)
            .map_err(Error::new("attach by tcx (this needs Linux 6.6)"))?;
        let mut links = Vec::new();
        for (hook, program) in load_programs(&self.object)? {
            let link = tcx::attach(interface, hook, &program);
            links.push(link.map_err(Error::new("attach by tcx (this needs a BPF file system)"))?);
            self.tc.detach(interface, hook).map_err(Error::new("remove the tc filter"))?;
        }
        self.attached.insert(interface, Attachment::Tcx(links));
        self.outdated.remove(&interface);
        self.bypasses.remove(&interface);
        Ok(())
    }

    fn attach_by_tc(&mut self, interface: u32) -> io::Result<()> {
        let hooks = self.tc.hooks(interface)?;
        for (hook, program) in &self.programs {
            // Each change causes a notification, and so another attempt. A failed attempt must therefore change nothing twice.
            let is_missing =
                hooks.contains(hook) && self.tc.attached(interface, *hook).ok().flatten() != Some(program.id);
            if is_missing {
                match self.tc.attach(interface, *hook, program) {
                    Err(error) if *hook == Hook::Egress => {
                        self.bypasses.insert(interface, error.to_string());
                        return Ok(());
                    }
                    result => result?,
                }
            }
            tcx::detach(interface, *hook)?;
        }
        self.attached.insert(interface, Attachment::Tc(hooks));
        self.outdated.remove(&interface);
        self.update_bypass(interface, hooks);
        Ok(())
    }

    /// Fails if some packets of an interface do not pass the attached programs.
    pub(super) fn check(&self, interface: u32) -> Result<(), Error> {
        if let Some(Attachment::Tc([Hook::Ingress])) = self.attached.get(&interface) {
            let cause =
                io::Error::other("the qdisc `ingress` of another program does not support it; use `clsact`");
            return Err(Error { operation: "attach the filter for packets that leave", cause });
        }
        self.check_bypass(interface)
    }

    /// Like [`check`](Self::check), but accepts a qdisc without an egress hook.
    pub(super) fn check_bypass(&self, interface: u32) -> Result<(), Error> {
        match self.bypasses.get(&interface) {
            Some(why) => Err(Error {
                operation: "packets can bypass the filter",
                cause: io::Error::other(why.clone()),
            }),
            None => Ok(()),
        }
    }

    /// Also removes the programs of an earlier process.
    pub(super) fn detach(&mut self, interface: u32) -> Result<(), Error> {
        self.attached.remove(&interface);
        self.outdated.remove(&interface);
        self.bypasses.remove(&interface);
        detach(&mut self.tc, interface)
    }

    /// Forgets the attachments that [`attach`](Self::attach) must repeat. Returns whether another program has removed any.
    pub(super) fn forget_lost(&mut self) -> bool {
        let mut is_any_removed = false;
        for (interface, attachment) in std::mem::take(&mut self.attached) {
            let condition = match &attachment {
                Attachment::Tc(hooks) => {
                    self.update_bypass(interface, hooks);
                    self.condition_of_tc(interface, hooks)
                }
                Attachment::Tcx(links) => self.condition_of_tcx(interface, links),
            };
            is_any_removed |= condition == Condition::Removed;
            if condition == Condition::Intact {
                self.attached.insert(interface, attachment);
            } else {
                self.outdated.insert(interface, attachment);
            }
        }
        is_any_removed
    }

    fn condition_of_tc(&mut self, interface: u32, hooks: &[Hook]) -> Condition {
        for (hook, program) in self.programs.iter().filter(|(hook, _)| hooks.contains(hook)) {
            // If the kernel cannot be asked, the program is probably still there.
            if self.tc.attached(interface, *hook).is_ok_and(|attached| attached != Some(program.id)) {
                return Condition::Removed;
            }
        }
        if self.wants_tcx(interface) { Condition::Outdated } else { Condition::Intact }
    }

    fn condition_of_tcx(&mut self, interface: u32, links: &[tcx::Attached]) -> Condition {
        if !tcx::has_pins(interface) {
            let why = "use tcx until `lvsd reload`, because its pins were removed as for a downgrade";
            self.tcx_errors.insert(interface, why.to_owned());
        }
        for link in links {
            let programs = tcx::programs(interface, link.hook).unwrap_or_default();
            match programs.iter().position(|id| *id == link.program) {
                None => return Condition::Removed,
                // Another program runs before lvsd's program.
                Some(1..) => return Condition::Outdated,
                Some(0) => {}
            }
        }
        if self.wants_tcx(interface) { Condition::Intact } else { Condition::Outdated }
    }

    fn update_bypass(&mut self, interface: u32, hooks: &[Hook]) {
        let bypass = hooks.iter().find_map(|&hook| {
            if !tcx::has_foreign_program(interface, hook) {
                return self.tc.predecessor(interface, hook);
            }
            let remedy = match self.tcx_errors.get(&interface) {
                Some(error) => format!("lvsd {error}"),
                None => "remove `tcx = false` from [host]".to_owned(),
            };
            Some(format!("another program has attached eBPF to tcx/{hook}, which runs before it; {remedy}"))
        });
        match bypass {
            Some(why) => self.bypasses.insert(interface, why),
            None => self.bypasses.remove(&interface),
        };
    }
}

/// Tries all hooks, and returns the first error.
pub(super) fn detach(tc: &mut Tc, interface: u32) -> Result<(), Error> {
    let results = Hook::BOTH.map(|hook| [tc.detach(interface, hook), tcx::detach(interface, hook)]);
    results
        .into_iter()
        .flatten()
        .collect::<io::Result<()>>()
        .map_err(Error::new("remove the filter that enforces leases"))
}
