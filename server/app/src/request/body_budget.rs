//! Limits the memory of bodies in transit: requests that have no response yet, and responses that clients have not read.
//!
//! They count in the node's [`ClientMemory`], and large ones also against `--max-unsent`. A connection buffers whatever
//! it is given until the last byte is read, so large responses stay here and are sent in small chunks. Streams that send
//! the same body share one copy.
//!
//! A response that has room is dropped only if its client stalls. One without room, such as the result of a write,
//! displaces others of its kind. A dropped response is regenerated for its client, or the client learns that it was too
//! slow.

mod packed;
mod room;
#[cfg(test)]
mod tests;
mod upload;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::request::client_memory::{ClientMemory, MemoryCharge, Purpose};

pub use packed::{Packed, Packer, pack};
pub use room::{ResponseRoom, poll_with_room, take_room, with_room};
pub use upload::{BodySize, BudgetReservation};

/// A body of up to this many bytes is not large, because a connection buffers that much anyway.
pub const SMALL: usize = 64 * 1024;
/// A response of up to this many bytes, which covers any single value, does not compete with larger ones for its floor.
const MEDIUM: usize = 2 * 1024 * 1024;
/// The size after which a page of a list ends.
const PAGE_BYTES: usize = 8 * 1024 * 1024;
/// A body is in memory this many times while it is decoded and proposed, or built.
const COPIES: usize = 2;
/// The size of the chunks in which a larger body is given to a connection.
const CHUNK_BYTES: usize = 32 * 1024;

/// The rest of a response was dropped because its client stopped reading for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the response was dropped because the client read it too slowly")]
pub struct TooSlow;

/// The node's memory budget for bodies, and the responses that it holds.
pub struct BodyBudget {
    memory: Arc<ClientMemory>,
    max: usize,
    /// A client has stalled once it has read nothing for this long.
    stall_timeout: Duration,
    state: Mutex<BudgetState>,
    /// While the medium responses, or the larger ones, total less than this, another of their kind always fits.
    floor: usize,
    /// Limits the reads that are collecting a page of unknown size.
    collecting: Semaphore,
}

#[derive(Default)]
struct BudgetState {
    /// The bytes of large requests.
    uploads: usize,
    /// The bytes of the medium and of the larger responses that are being built or are stored.
    responses: [usize; 2],
    /// The part of `responses` that has no room.
    without_room: usize,
    bodies: BTreeMap<u64, StoredResponse>,
    next: u64,
    dropped: u64,
}

struct StoredResponse {
    bytes: Bytes,
    readers: usize,
    /// When a chunk of this body was last read.
    last_read: Instant,
    has_room: bool,
    _charge: MemoryCharge,
}

impl BodyBudget {
    #[must_use]
    pub fn new(memory: Arc<ClientMemory>, max: u64, stall_timeout: Duration) -> Arc<Self> {
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        let share = memory.share(Purpose::Responses);
        Arc::new(Self {
            memory,
            max,
            stall_timeout,
            state: Mutex::default(),
            floor: (share.min(max) / 4).max(1),
            collecting: Semaphore::new((share / PAGE_BYTES).clamp(2, 64)),
        })
    }

    /// The bytes currently held, and the number of responses dropped so far.
    pub fn stats(&self) -> (usize, u64) {
        let held = self.lock();
        (held.total(), held.dropped)
    }

    /// Stores a response. If it comes without room, it takes some if it can.
    pub fn keep(self: &Arc<Self>, bytes: Bytes, room: Option<ResponseRoom>) -> PendingResponse {
        let room = room.or_else(|| self.try_room(bytes.len()));
        self.store(bytes, room)
    }

    /// Like [`Self::keep`], for [`Packed`] JSON. Positions and sizes count the packed bytes.
    pub fn keep_packed(self: &Arc<Self>, bytes: Bytes, room: Option<ResponseRoom>) -> PendingResponse {
        let mut rest = self.keep(bytes, room);
        rest.is_packed = true;
        rest
    }

    /// Stores packed JSON that can be built again, and so takes no room. Its client already has the first `at` bytes.
    pub fn keep_rebuildable(self: &Arc<Self>, bytes: Bytes, at: usize) -> PendingResponse {
        let mut rest = self.store(bytes, None);
        rest.at = at;
        rest.is_packed = true;
        rest
    }

    fn store(self: &Arc<Self>, bytes: Bytes, room: Option<ResponseRoom>) -> PendingResponse {
        let has_room = room.is_some();
        drop(room);
        let mut held = self.lock();
        let last_read = Instant::now();

        let end = bytes.len();
        let same = |body: &StoredResponse| body.bytes.as_ptr() == bytes.as_ptr() && body.bytes.len() == end;
        let id = if let Some((id, body)) = held.bodies.iter_mut().find(|(_, body)| same(body)) {
            body.readers += 1;
            body.last_read = last_read;
            *id
        } else {
            *held.responses_like(end) += end;
            held.without_room += if has_room { 0 } else { end };
            let charge = self.memory.charge(Purpose::Responses, end);
            self.make_room(&mut held, |held| has_room || self.is_within_limits(held, 0));

            held.next += 1;
            let id = held.next;
            held.bodies
                .insert(id, StoredResponse { bytes, readers: 1, last_read, has_room, _charge: charge });
            id
        };

        drop(held);
        PendingResponse { budget: self.clone(), id, at: 0, end, is_packed: false }
    }

    /// Whether a response of `bytes` can be built. The floors keep slow readers from stopping all other reads.
    fn fits_response(&self, held: &BudgetState, bytes: usize) -> bool {
        held.responses[usize::from(bytes > MEDIUM)] < self.floor || self.is_within_limits(held, bytes)
    }

    fn is_within_limits(&self, held: &BudgetState, bytes: usize) -> bool {
        held.total().saturating_add(bytes) <= self.max
            && self.memory.has_room(Purpose::Responses, bytes.saturating_mul(COPIES))
    }

    /// Reserves `bytes` more for a large request that already has `own` bytes. The only one always fits, and so does a
    /// quarter of `--max-unsent`, because uploads cannot wait.
    fn reserve_upload(&self, bytes: usize, own: usize) -> bool {
        let mut held = self.lock();
        let fits = self.make_room(&mut held, |held| held.total() + bytes <= self.max)
            || held.uploads == own
            || held.uploads + bytes <= self.max / 4;
        if fits {
            held.uploads += bytes;
        }
        fits
    }

    /// Drops the responses that may be dropped, the longest unread first, until `fits` holds. Returns whether it does.
    fn make_room(&self, held: &mut BudgetState, fits: impl Fn(&BudgetState) -> bool) -> bool {
        while !fits(held) {
            // Up to this size, responses without room are spared, because they are probably being read.
            let is_crowded = held.without_room > self.max / 4;
            let may_drop = |body: &StoredResponse| {
                (is_crowded && !body.has_room) || body.last_read.elapsed() >= self.stall_timeout
            };
            let candidates = held.bodies.iter().filter(|(_, body)| may_drop(body));
            let Some((&id, _)) = candidates.min_by_key(|(_, body)| body.last_read) else { return false };
            held.dropped += held.remove(id);
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BudgetState {
    fn total(&self) -> usize {
        self.uploads + self.responses.iter().sum::<usize>()
    }

    fn responses_like(&mut self, bytes: usize) -> &mut usize {
        &mut self.responses[usize::from(bytes > MEDIUM)]
    }

    /// Removes a response, and returns how many readers it had.
    fn remove(&mut self, id: u64) -> u64 {
        let Some(body) = self.bodies.remove(&id) else { return 0 };
        *self.responses_like(body.bytes.len()) -= body.bytes.len();
        self.without_room -= if body.has_room { 0 } else { body.bytes.len() };
        body.readers as u64
    }
}

/// The part of a response that one client has not read yet.
pub struct PendingResponse {
    budget: Arc<BodyBudget>,
    id: u64,
    at: usize,
    end: usize,
    is_packed: bool,
}

impl PendingResponse {
    /// The next chunk, or `None` at the end.
    pub fn next_chunk(&mut self) -> Option<Result<Bytes, TooSlow>> {
        if self.at == self.end {
            return None;
        }

        let piece = {
            let mut held = self.budget.lock();
            let Some(body) = held.bodies.get_mut(&self.id) else { return Some(Err(TooSlow)) };
            body.last_read = Instant::now();
            body.bytes.slice(self.at..self.end.min(self.at + CHUNK_BYTES))
        };

        if self.is_packed {
            let (json, taken) = packed::unpack_prefix(&piece);
            self.at += taken;
            return Some(Ok(json));
        }

        self.at += piece.len();
        // Copy, because a slice would keep the whole body alive as long as the connection holds this chunk.
        Some(Ok(Bytes::copy_from_slice(&piece)))
    }

    /// The number of bytes read so far.
    #[must_use]
    pub fn bytes_read(&self) -> usize {
        self.at
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        let mut held = self.budget.lock();
        let Some(body) = held.bodies.get_mut(&self.id) else { return };
        body.readers -= 1;
        if body.readers == 0 {
            held.remove(self.id);
        }
    }
}
