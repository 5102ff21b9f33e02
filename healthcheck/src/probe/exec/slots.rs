//! Limits how many monitor programs run at the same time.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The slots that all services share, and a reserved slot for each service. So programs that hang in one service cannot stop the checks
/// of another service.
#[derive(Debug)]
pub(super) struct Slots {
    shared: Arc<Semaphore>,
    reserved: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl Slots {
    pub(super) fn new(shared: usize) -> Self {
        Self { shared: Arc::new(Semaphore::new(shared)), reserved: Mutex::default() }
    }

    /// Waits for a slot, which is free again when the result is dropped. The programs of a service start in the order of their arrival.
    pub(super) async fn acquire(&self, service: &str) -> Option<OwnedSemaphorePermit> {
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
