//! The kernel of a witness.
//!
//! With an empty kernel, the director needs no special cases for a witness.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use config::Interface;
use ipvs::ServiceId;

use super::neighbour::watch::Transmit;
use super::{
    Applied, Counters, InterfaceAddress, Kernel, KernelChange, KernelError, KernelState, Route, Sysctl,
    TablePoll,
};

/// A [`Kernel`] that is always empty. A witness needs nothing of the real one, and no privileges to read it.
#[derive(Clone, Copy, Debug)]
pub struct NullKernel;

impl Kernel for NullKernel {
    fn observe(&mut self, _: &BTreeSet<Sysctl>) -> Result<Arc<KernelState>, KernelError> {
        Ok(Arc::default())
    }

    fn refresh(&mut self, _: &[ServiceId]) -> Result<Arc<KernelState>, KernelError> {
        Ok(Arc::default())
    }

    fn apply(&mut self, _: &[KernelChange]) -> Applied {
        Applied { actual: Ok(Arc::default()), failures: Vec::new() }
    }

    fn expire_connections(&mut self) -> Result<(), KernelError> {
        Ok(())
    }

    fn has_changed(&mut self, _: Option<TablePoll>) -> Result<bool, KernelError> {
        Ok(false)
    }

    fn routes(&mut self, to: &[IpAddr]) -> Result<Vec<Route<Interface>>, KernelError> {
        Ok(vec![Route::Unreachable; to.len()])
    }

    fn transmit(&mut self, _: &(InterfaceAddress, Transmit)) -> Result<(), KernelError> {
        Ok(())
    }

    fn counters(&self) -> Arc<Counters> {
        Arc::default()
    }
}
