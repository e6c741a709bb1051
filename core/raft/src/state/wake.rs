//! Wakes the tasks that wait for a change, such as watches and lock waiters, once that change is applied.
//!
//! A watcher has no queue. It is notified of the first revision that affects it, and reads the history from there at
//! its own pace. So ten thousand idle watchers cost a few hundred bytes each, and a slow one delays no other.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use coracle_store::{Change, KeyPattern, Revision, Selection, SessionId, WatcherId, Watchers, auth};
use futures::task::AtomicWaker;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

/// The registry of all tasks that wait for changes on this node.
#[derive(Default)]
pub struct WatchHub {
    registered: AtomicU64,
    /// See [`Watch::imprecise_up_to`].
    imprecise_up_to: AtomicU64,
    inner: Mutex<Inner>,
    /// Notified when a change may have removed a permission.
    access: Arc<Notify>,
}

#[derive(Default)]
struct Inner {
    index: Watchers,
    slots: BTreeMap<WatcherId, Arc<WatchSlot>>,
}

/// The notification state of one watcher: the first matching revision that it has not consumed, or 0 for none.
#[derive(Default)]
struct WatchSlot {
    first: AtomicU64,
    waker: AtomicWaker,
}

impl WatchSlot {
    fn notify(&self, revision: Revision) {
        if self.first.compare_exchange(0, revision.0, Ordering::AcqRel, Ordering::Acquire).is_ok() {
            self.waker.wake();
        }
    }
}

impl WatchHub {
    /// Ready at the next change of roles, users or tokens after this call.
    pub fn access_changed(&self) -> OwnedNotified {
        self.access.clone().notified_owned()
    }

    /// Registers a watch on the selected keys.
    #[must_use]
    pub fn watch(self: &Arc<Self>, selection: Selection) -> Watch {
        self.register(|index| index.insert(selection))
    }

    /// Registers a watch on the keys that match a pattern.
    #[must_use]
    pub fn watch_pattern(self: &Arc<Self>, pattern: KeyPattern) -> Watch {
        self.register(|index| index.insert_pattern(pattern))
    }

    fn register(self: &Arc<Self>, insert: impl FnOnce(&mut Watchers) -> WatcherId) -> Watch {
        let slot = Arc::new(WatchSlot::default());
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        let id = insert(&mut inner.index);
        inner.slots.insert(id, slot.clone());
        self.registered.store(inner.slots.len() as u64, Ordering::Release);
        Watch { hub: self.clone(), id, slot }
    }

    /// Notifies the watchers that these changes affect. Call it in revision order, after the changes are visible.
    pub fn publish<'a>(&self, changes: impl Iterator<Item = &'a Arc<Change>> + Clone) {
        if changes.clone().flat_map(|change| &change.events).any(auth::may_revoke_access) {
            self.access.notify_waiters();
        }
        if self.watchers() == 0 {
            return;
        }
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        for change in changes {
            inner.index.matching(change, &mut |id| {
                if let Some(slot) = inner.slots.get(&id) {
                    slot.notify(change.revision);
                }
            });
        }
    }

    /// Notifies the watchers of these etcd leases with the current revision. Lease updates are not recorded as changes.
    pub fn publish_leases(&self, leases: &[SessionId], revision: Revision) {
        if leases.is_empty() {
            return;
        }
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        for lease in leases {
            inner.index.match_session(*lease, &mut |id| {
                if let Some(slot) = inner.slots.get(&id) {
                    slot.notify(revision);
                }
            });
        }
    }

    /// Wakes all watchers. Used when the whole state was replaced, as by a snapshot.
    pub fn publish_all(&self, revision: Revision) {
        self.access.notify_waiters();
        self.imprecise_up_to.fetch_max(revision.0, Ordering::AcqRel);
        let inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        inner.slots.values().for_each(|slot| slot.notify(revision));
    }

    /// Number of registered watchers.
    #[must_use]
    pub fn watchers(&self) -> u64 {
        self.registered.load(Ordering::Acquire)
    }
}

/// A registered interest in changes; unregisters on drop.
pub struct Watch {
    hub: Arc<WatchHub>,
    id: WatcherId,
    slot: Arc<WatchSlot>,
}

impl Watch {
    /// Returns the first revision since the last call (or registration) that touched the selection, and waits if there
    /// is none. Later ones are not queued: read [`coracle_store::Store::changes_after`] from there. Cancel-safe.
    pub async fn changed(&mut self) -> Revision {
        std::future::poll_fn(|context| self.poll_changed(context)).await
    }

    /// The polling form of [`Self::changed`], for a task that waits on several watches.
    pub fn poll_changed(&self, context: &mut Context<'_>) -> Poll<Revision> {
        if let Some(revision) = self.take() {
            return Poll::Ready(revision);
        }
        self.slot.waker.register(context.waker());
        self.take().map_or(Poll::Pending, Poll::Ready)
    }

    /// Returns the revision up to which changes may have touched the selection even if a later revision was reported
    /// as the first.
    #[must_use]
    pub fn imprecise_up_to(&self) -> Revision {
        Revision(self.hub.imprecise_up_to.load(Ordering::Acquire))
    }

    fn take(&self) -> Option<Revision> {
        match self.slot.first.swap(0, Ordering::AcqRel) {
            0 => None,
            revision => Some(Revision(revision)),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut inner = self.hub.inner.lock().unwrap_or_else(PoisonError::into_inner);
        inner.index.remove(self.id);
        inner.slots.remove(&self.id);
        self.hub.registered.store(inner.slots.len() as u64, Ordering::Release);
    }
}
