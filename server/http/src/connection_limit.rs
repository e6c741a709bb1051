//! Limits client connections by number and memory, and keeps a reserve so that a full node costs no client its locks.
//!
//! Only its request shows what a connection is for. So a connection beyond the limit gets a reserved slot, in which it
//! can send one request that does not wait. While the reserve is full too, new connections stay in the kernel's queue.
//! A stream that keeps a session alive does not end, so it takes the regular slot of another connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use coracle_app::App;
use coracle_app::request::client_memory::{ClientMemory, MemoryCharge, Purpose};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::endpoint::Urgency;

/// The memory of a new connection: its task, its socket and its first buffers.
pub const CONNECTION_BYTES: usize = 16 * 1024;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a reserved slot may be held without an admitted request, while the reserve is full and otherwise. The
/// first covers the two round trips of a TLS handshake.
const CONTENDED_GRACE: Duration = Duration::from_millis(300);
const GRACE: Duration = Duration::from_secs(2);

/// The slots of all client ports.
pub struct ConnectionLimit {
    memory: Arc<ClientMemory>,
    regular: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    /// The half of the reserve that other requests than vital ones may use, because they can be held up by a disk.
    shared: Arc<Semaphore>,
}

/// The right to keep a connection open. It is released on drop.
pub struct ConnectionSlot {
    _permit: Option<OwnedSemaphorePermit>,
    _charge: MemoryCharge,
    /// Set if the connection is beyond the limit.
    pub reserved: Option<Arc<ReservedSlot>>,
}

/// The state of a connection beyond the limit.
#[derive(Debug)]
pub struct ReservedSlot {
    regular: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    shared: Arc<Semaphore>,
    permits: Mutex<Vec<OwnedSemaphorePermit>>,
    /// Set once a request is admitted, to whether it has a shared permit. A vital one needs none.
    admitted: OnceLock<bool>,
    needs_regular_slot: AtomicBool,
}

impl ConnectionLimit {
    pub fn new(app: &App) -> Self {
        let slots = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        let reserved = app.config.budget.reserved_connections;
        Self {
            memory: app.memory.clone(),
            regular: slots(app.config.max_connections),
            reserved: slots(reserved),
            shared: slots(reserved / 2),
        }
    }

    /// Waits for a slot, and prefers a regular one.
    pub async fn acquire(&self) -> ConnectionSlot {
        loop {
            if self.memory.has_room(Purpose::Connections, CONNECTION_BYTES)
                && let Ok(permit) = self.regular.clone().try_acquire_owned()
            {
                return self.slot(Some(permit), None);
            }
            if let Ok(Ok(permit)) = timeout(CHECK_INTERVAL, self.reserved.clone().acquire_owned()).await {
                return self.slot(None, Some(self.reserved_slot(permit)));
            }
        }
    }

    fn slot(
        &self,
        permit: Option<OwnedSemaphorePermit>,
        reserved: Option<Arc<ReservedSlot>>,
    ) -> ConnectionSlot {
        let charge = self.memory.charge(Purpose::Connections, CONNECTION_BYTES);
        ConnectionSlot { _permit: permit, _charge: charge, reserved }
    }

    fn reserved_slot(&self, permit: OwnedSemaphorePermit) -> Arc<ReservedSlot> {
        Arc::new(ReservedSlot {
            regular: self.regular.clone(),
            reserved: self.reserved.clone(),
            shared: self.shared.clone(),
            permits: Mutex::new(vec![permit]),
            admitted: OnceLock::new(),
            needs_regular_slot: AtomicBool::new(false),
        })
    }
}

impl ReservedSlot {
    /// Decides whether a request is served on this connection.
    pub fn try_admit(&self, urgency: Urgency) -> bool {
        match urgency {
            Urgency::Ordinary => false,
            Urgency::Claim | Urgency::Exempt => self.try_admit_shared(),
            Urgency::Vital => {
                let _ = self.admitted.set(false);
                true
            }
        }
    }

    fn try_admit_shared(&self) -> bool {
        // An HTTP/2 client can send several requests before it learns that the connection is closing.
        if let Some(is_shared) = self.admitted.get() {
            return *is_shared;
        }

        let Ok(permit) = self.shared.clone().try_acquire_owned() else { return false };
        self.permits().push(permit);
        self.admitted.set(true).is_ok()
    }

    /// Records that the connection carries a stream that keeps a session alive.
    pub fn request_regular_slot(&self) {
        self.needs_regular_slot.store(true, Ordering::Relaxed);
    }

    /// Resolves when the connection must give up the slot. That never interrupts an admitted request. `close_other`
    /// returns whether it has closed a regular connection.
    pub async fn expired(&self, has_requests: impl Fn() -> bool, close_other: impl Fn() -> bool) {
        let mut unused = Duration::ZERO;
        while unused < self.grace() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_in_use = self.admitted.get().is_some() && has_requests();
            unused = if is_in_use { Duration::ZERO } else { unused + CHECK_INTERVAL };

            if is_in_use
                && self.needs_regular_slot.load(Ordering::Relaxed)
                && close_other()
                && let Ok(Ok(permit)) = timeout(GRACE, self.regular.clone().acquire_owned()).await
            {
                *self.permits() = vec![permit];
                self.needs_regular_slot.store(false, Ordering::Relaxed);
            }
        }
    }

    fn permits(&self) -> MutexGuard<'_, Vec<OwnedSemaphorePermit>> {
        self.permits.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn grace(&self) -> Duration {
        if self.reserved.available_permits() == 0 { CONTENDED_GRACE } else { GRACE }
    }
}
