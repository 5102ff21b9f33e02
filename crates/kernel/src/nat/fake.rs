//! A table in memory.

#![expect(clippy::missing_panics_doc, clippy::unwrap_used, reason = "only tests use this module")]

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex, MutexGuard};

use nix::sys::eventfd::EventFd;

use super::chain::Chain;
use super::conntrack::StaleFlows;
use super::nft::{Error, Table, TableChange};
use super::rules::{Body, InstalledRule};
use crate::KernelError;

/// A rule that an earlier daemon or another program has left in the NAT chain.
#[must_use]
pub fn listed_rule(tag: &str, text: &str) -> InstalledRule {
    InstalledRule { tag: tag.to_owned(), body: Body::Plain(text.to_owned()), chain: Chain::Nat, branch: None }
}

/// An in-memory nftables table for tests. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Fake {
    kernel: Arc<Mutex<Kernel>>,
    change_fd: Option<Arc<EventFd>>,
}

#[derive(Debug, Default)]
pub struct Kernel {
    pub rules: Vec<InstalledRule>,
    /// If set, every write to the fake nftables table fails with this error.
    pub error: Option<String>,
    pub(crate) not_installed: bool,
    pub(crate) writes: usize,
    /// The recorded requests to delete stale conntrack entries.
    pub(crate) stale: Vec<StaleFlows>,
    pub(crate) change: TableChange,
}

impl Fake {
    /// A fake nftables table that always signals a change, so that the `rules` thread never waits.
    #[cfg(test)]
    pub(crate) fn with_permanent_change() -> Self {
        Self { change_fd: Some(Arc::new(EventFd::from_value(1).unwrap())), ..Self::default() }
    }

    pub fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.kernel.lock().unwrap()
    }
}

impl Table for Fake {
    fn read(&mut self) -> Result<Vec<InstalledRule>, Error> {
        let kernel = self.kernel();
        if kernel.not_installed { Err(Error::NotInstalled) } else { Ok(kernel.rules.clone()) }
    }

    fn replace(&mut self, rules: &[InstalledRule]) -> Result<(), Error> {
        let mut kernel = self.kernel();
        if kernel.not_installed {
            return Err(Error::NotInstalled);
        }
        if let Some(error) = &kernel.error {
            return Err(Error::Failed(error.clone()));
        }
        kernel.writes += 1;
        kernel.rules = rules.to_vec();
        Ok(())
    }

    fn delete_flows(
        &mut self,
        stale: &StaleFlows,
        is_urgent: &dyn Fn() -> bool,
    ) -> Result<Option<usize>, KernelError> {
        if is_urgent() {
            return Ok(None);
        }
        self.kernel().stale.push(stale.clone());
        Ok(Some(1))
    }

    fn take_change(&mut self) -> Result<TableChange, KernelError> {
        Ok(std::mem::take(&mut self.kernel().change))
    }

    fn change_fd(&self) -> Option<BorrowedFd<'_>> {
        self.change_fd.as_ref().map(|change_fd| change_fd.as_fd())
    }
}
