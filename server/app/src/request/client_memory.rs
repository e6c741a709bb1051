//! Counts the memory that clients occupy on a node, and decides whether more fits
//! (`docs/internals/design/http-api.md`).
//!
//! Each purpose has a share that it can always use, so that a flood of one kind does not starve the others. Beyond their
//! shares, all purposes borrow from the memory that was found spare when the process was last measured.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use coracle_host::budget::{ClientShares, MemoryBudget};

/// The memory of a request, a wait or a stream apart from its body: its task, its headers and its HTTP/2 stream.
pub const REQUEST_BYTES: usize = 6 * 1024;

/// What memory is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Connections, and the waits, streams and watches on them.
    Connections,
    /// Requests in progress, with their small bodies.
    Requests,
    /// Large bodies, decoded batches and queued requests.
    Uploads,
    /// Large responses that are being built or read.
    Responses,
    /// Requests that renew many sessions and instances.
    Renewals,
}

impl Purpose {
    pub const ALL: [Self; 5] =
        [Self::Connections, Self::Requests, Self::Uploads, Self::Responses, Self::Renewals];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::Uploads => "uploads",
            Self::Responses => "responses",
            Self::Renewals => "renewals",
        }
    }
}

/// A node's count of the bytes that clients occupy.
#[derive(Debug)]
pub struct ClientMemory {
    /// The size up to which the process may grow for clients.
    ceiling: usize,
    shares: [usize; Purpose::ALL.len()],
    used: [AtomicUsize; Purpose::ALL.len()],
    /// What all purposes together may use beyond their shares.
    spare: AtomicUsize,
}

impl ClientMemory {
    /// Nothing is spare before the first call of [`Self::record_size`].
    #[must_use]
    pub fn new(budget: &MemoryBudget) -> Arc<Self> {
        let ClientShares { connections, requests, uploads, responses, renewals } = budget.clients;
        Arc::new(Self {
            ceiling: budget.ceiling,
            shares: [connections, requests, uploads, responses, renewals],
            used: Default::default(),
            spare: AtomicUsize::new(0),
        })
    }

    /// Derives the spare memory from the measured size of the process. That corrects whatever was counted inexactly.
    ///
    /// Returns how many bytes connections must give back, because the data has grown into what they have borrowed.
    pub fn record_size(&self, process_bytes: usize) -> usize {
        // Uploads and renewals are counted in advance, so their bytes may not be part of the measurement.
        let in_advance = self.used(Purpose::Uploads) + self.used(Purpose::Renewals);
        let allocated = self.total_used().saturating_sub(in_advance);
        let promised = self.shares.into_iter().fold(process_bytes, usize::saturating_add);
        self.spare.store(self.ceiling.saturating_add(allocated).saturating_sub(promised), Relaxed);

        process_bytes.saturating_sub(self.ceiling).min(self.borrowed(Purpose::Connections))
    }

    #[must_use]
    pub fn used(&self, purpose: Purpose) -> usize {
        self.used[purpose as usize].load(Relaxed)
    }

    pub(crate) fn share(&self, purpose: Purpose) -> usize {
        self.shares[purpose as usize]
    }

    /// The bytes that `purpose` could use now, including those that it does use.
    #[must_use]
    pub fn limit(&self, purpose: Purpose) -> usize {
        let others = Purpose::ALL.into_iter().filter(|other| *other != purpose);
        let left = self.spare.load(Relaxed).saturating_sub(others.map(|other| self.borrowed(other)).sum());
        self.shares[purpose as usize].saturating_add(left)
    }

    /// Whether `bytes` more would fit.
    #[must_use]
    pub fn has_room(&self, purpose: Purpose, bytes: usize) -> bool {
        let wanted = self.used(purpose).saturating_add(bytes);
        wanted <= self.shares[purpose as usize] || wanted <= self.limit(purpose)
    }

    /// Counts `bytes` if they fit. Threads that race here can exceed the limit by one charge each.
    #[must_use]
    pub fn try_charge(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> Option<MemoryCharge> {
        self.has_room(purpose, bytes).then(|| self.charge(purpose, bytes))
    }

    /// Counts `bytes` that cannot be refused.
    #[must_use]
    pub fn charge(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> MemoryCharge {
        self.used[purpose as usize].fetch_add(bytes, Relaxed);
        MemoryCharge { memory: self.clone(), purpose, bytes }
    }

    fn borrowed(&self, purpose: Purpose) -> usize {
        self.used(purpose).saturating_sub(self.shares[purpose as usize])
    }

    fn total_used(&self) -> usize {
        Purpose::ALL.into_iter().map(|purpose| self.used(purpose)).sum()
    }
}

/// Bytes that are counted until this is dropped.
#[derive(Debug)]
pub struct MemoryCharge {
    memory: Arc<ClientMemory>,
    purpose: Purpose,
    bytes: usize,
}

impl MemoryCharge {
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes that this charge counts for `purpose`.
    pub(crate) fn bytes_for(&self, purpose: Purpose) -> usize {
        if self.purpose == purpose { self.bytes } else { 0 }
    }

    /// Counts `bytes` from now on, whether or not they fit.
    pub fn resize(&mut self, bytes: usize) {
        *self = self.memory.charge(self.purpose, bytes);
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.memory.used[self.purpose as usize].fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A ceiling of 1,000 bytes, and a share of 100 for each purpose.
    fn memory() -> Arc<ClientMemory> {
        let mut budget = MemoryBudget::of(None);
        budget.ceiling = 1000;
        budget.clients =
            ClientShares { connections: 100, requests: 100, uploads: 100, responses: 100, renewals: 0 };
        ClientMemory::new(&budget)
    }

    #[test]
    fn one_purpose_can_take_the_spare_memory_but_not_the_other_shares() {
        let memory = memory();
        memory.record_size(200);

        let connections = memory.try_charge(Purpose::Connections, 500).unwrap();
        assert!(!memory.has_room(Purpose::Connections, 1));
        assert!(memory.has_room(Purpose::Uploads, 100));
        assert!(!memory.has_room(Purpose::Uploads, 101));

        drop(connections);
        assert!(memory.has_room(Purpose::Uploads, 500));
    }

    #[test]
    fn a_measurement_corrects_the_count() {
        let memory = memory();
        let _connections = memory.charge(Purpose::Connections, 300);

        for (really_allocated, limit) in [(300, 500), (150, 650), (450, 350)] {
            memory.record_size(200 + really_allocated);
            assert_eq!(memory.limit(Purpose::Connections), limit);
        }
    }

    #[test]
    fn connections_give_back_only_what_they_have_borrowed() {
        let memory = memory();
        let _connections = memory.charge(Purpose::Connections, 300);

        assert_eq!(memory.record_size(1000), 0);
        assert_eq!(memory.record_size(1050), 50);
        assert_eq!(memory.record_size(5000), 200);
        assert_eq!(memory.limit(Purpose::Requests), 100);
    }
}
