//! Limits how many monitor programs run at the same time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Rechecks have a further shared slot for every this many regular ones.
const RECHECK_DIVISOR: usize = 4;

#[derive(Debug)]
pub(super) struct Slots {
    regular: Pool,
    /// Further slots for rechecks. Another director waits only one timeout for their result, so they cannot queue behind regular checks.
    rechecks: Pool,
}

impl Slots {
    pub(super) fn new(shared: usize) -> Self {
        Self { regular: Pool::new(shared), rechecks: Pool::new(shared / RECHECK_DIVISOR) }
    }

    /// Waits for a slot, which is free again when the result is dropped.
    pub(super) async fn acquire(&self, service: &str, is_recheck: bool) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            slot = self.regular.acquire(service) => slot,
            slot = self.rechecks.acquire(service), if is_recheck => slot,
        }
    }
}

/// The slots that all services share, and a reserved slot for each service. So programs that hang in one service cannot stop the checks
/// of another service.
#[derive(Debug)]
struct Pool {
    shared: Arc<Semaphore>,
    reserved: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl Pool {
    fn new(shared: usize) -> Self {
        Self { shared: Arc::new(Semaphore::new(shared)), reserved: Mutex::default() }
    }

    /// The programs of a service start in the order of their arrival.
    async fn acquire(&self, service: &str) -> Option<OwnedSemaphorePermit> {
        let reserved = {
            let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(reserved.entry(service.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(1))))
        };
        tokio::select! {
            biased;
            slot = reserved.acquire_owned() => slot.ok(),
            slot = Arc::clone(&self.shared).acquire_owned() => slot.ok(),
        }
    }
}
