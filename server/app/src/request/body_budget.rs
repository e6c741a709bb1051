//! Limits the memory of large bodies in transit: requests that have no response yet, and responses that clients have
//! not read.
//!
//! All connections and protocols of a node share one limit (`--max-unsent`). A connection buffers whatever it is given
//! until the last byte is read, so large responses stay here and are sent in small chunks. Streams that send the same
//! body share one copy. Over the limit, the response that has been stalled longest is dropped. It is then regenerated
//! for its client, or the client learns that it was too slow.

mod packed;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

pub use packed::{Packed, Packer, pack};

/// Responses of up to this many bytes are not counted, because a connection buffers that much anyway.
pub const SMALL: usize = 64 * 1024;
/// The size of the chunks in which a larger body is given to a connection.
const CHUNK_BYTES: usize = 32 * 1024;

/// The rest of a response was dropped because its client stopped reading for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the response was dropped because the client read it too slowly")]
pub struct TooSlow;

/// The node's memory budget for large bodies, and the responses that it holds.
pub struct BodyBudget {
    max: usize,
    state: Mutex<BudgetState>,
}

#[derive(Default)]
struct BudgetState {
    /// The bytes held for requests and, below, for responses.
    requests: usize,
    responses: usize,
    bodies: BTreeMap<u64, StoredResponse>,
    next: u64,
    /// The total number of chunks read. It is this module's clock: a response's age is the number of chunks that others
    /// have read since its last one.
    chunks_read: u64,
    dropped: u64,
}

struct StoredResponse {
    bytes: Bytes,
    readers: usize,
    /// The clock value when a chunk of this body was last read.
    last_read: u64,
}

impl BodyBudget {
    #[must_use]
    pub fn new(max: u64) -> Arc<Self> {
        Arc::new(Self { max: usize::try_from(max).unwrap_or(usize::MAX), state: Mutex::default() })
    }

    /// The bytes currently held, and the number of responses dropped so far.
    pub fn stats(&self) -> (usize, u64) {
        let held = self.lock();
        (held.requests + held.responses, held.dropped)
    }

    /// Whether another request may be queued. Requests displace responses, so the queue leaves a quarter of the memory
    /// to those: otherwise every overload would abort the large responses that clients are reading.
    pub fn has_room_to_queue(&self) -> bool {
        self.lock().requests <= self.max / 4 * 3
    }

    /// Stores a response for a client that already has its first `at` bytes.
    pub fn keep(self: &Arc<Self>, bytes: Bytes, at: usize) -> PendingResponse {
        let mut held = self.lock();
        held.chunks_read += 1;
        let taken = held.chunks_read;

        let end = bytes.len();
        let same = |body: &StoredResponse| body.bytes.as_ptr() == bytes.as_ptr() && body.bytes.len() == end;
        let id = if let Some((id, body)) = held.bodies.iter_mut().find(|(_, body)| same(body)) {
            body.readers += 1;
            body.last_read = taken;
            *id
        } else {
            held.next += 1;
            held.responses += end;
            let id = held.next;
            held.bodies.insert(id, StoredResponse { bytes, readers: 1, last_read: taken });
            held.evict(self.max, Some(id));
            id
        };

        drop(held);
        PendingResponse { budget: self.clone(), id, at, end, is_packed: false }
    }

    /// Like [`Self::keep`], for [`Packed`] JSON. Positions and sizes count the packed bytes.
    pub fn keep_packed(self: &Arc<Self>, bytes: Bytes, at: usize) -> PendingResponse {
        let mut rest = self.keep(bytes, at);
        rest.is_packed = true;
        rest
    }

    /// Reserves `bytes` more for a request body that already has `own` bytes. Returns false if they do not fit.
    pub fn reserve(&self, bytes: usize, own: usize) -> bool {
        let mut held = self.lock();
        held.requests += bytes;
        held.evict(self.max, None);
        // A request is always accepted if it is the only one.
        let fits = held.requests <= self.max || held.requests == own + bytes;
        if !fits {
            held.requests -= bytes;
        }
        fits
    }

    /// Releases the bytes that were reserved for a request body.
    pub fn release(&self, bytes: usize) {
        self.lock().requests -= bytes;
    }

    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BudgetState {
    fn evict(&mut self, max: usize, newest: Option<u64>) {
        while self.requests + self.responses > max {
            let others = self.bodies.iter().filter(|(id, _)| Some(**id) != newest);
            let Some(id) = others.min_by_key(|(_, body)| body.last_read).map(|(id, _)| *id) else { return };
            self.dropped += self.remove(id);
        }
    }

    /// Removes a response, and returns how many readers it had.
    fn remove(&mut self, id: u64) -> u64 {
        let Some(body) = self.bodies.remove(&id) else { return 0 };
        self.responses -= body.bytes.len();
        body.readers as u64
    }
}

/// The memory reserved for a large request body. It is released on drop.
pub struct BudgetReservation {
    budget: Arc<BodyBudget>,
    bytes: usize,
}

impl BudgetReservation {
    #[must_use]
    pub fn empty(unsent: Arc<BodyBudget>) -> Self {
        Self { budget: unsent, bytes: 0 }
    }

    /// Reserves `bytes` more. Returns false if the budget has no space for them.
    pub fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.budget.reserve(bytes, self.bytes);
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

impl Drop for BudgetReservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.release(self.bytes);
        }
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
            held.chunks_read += 1;
            let taken = held.chunks_read;
            let Some(body) = held.bodies.get_mut(&self.id) else { return Some(Err(TooSlow)) };
            body.last_read = taken;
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

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 100 * 1024;

    fn large(byte: u8) -> Bytes {
        vec![byte; LARGE].into()
    }

    #[test]
    fn longest_stalled_response_is_dropped() {
        let unsent = BodyBudget::new(2 * LARGE as u64);
        let mut stalled = unsent.keep(large(1), 0);
        let mut reading = unsent.keep(large(2), 0);
        assert_eq!(stalled.next_chunk(), Some(Ok(Bytes::from(vec![1; CHUNK_BYTES]))));
        assert!(reading.next_chunk().is_some_and(|piece| piece.is_ok()));
        let mut newest = unsent.keep(large(3), 0);
        assert_eq!(stalled.next_chunk(), Some(Err(TooSlow)));
        assert_eq!((stalled.bytes_read(), unsent.stats()), (CHUNK_BYTES, (2 * LARGE, 1)));
        for rest in [&mut reading, &mut newest] {
            while let Some(piece) = rest.next_chunk() {
                piece.unwrap();
            }
            assert_eq!(rest.bytes_read(), LARGE);
        }
        drop((stalled, reading, newest));
        assert_eq!(unsent.stats(), (0, 1));
    }

    #[test]
    fn shared_body_is_counted_once() {
        let unsent = BodyBudget::new(2 * LARGE as u64);
        let frame = large(1);
        let readers: Vec<_> = (0..1000).map(|_| unsent.keep(frame.clone(), 0)).collect();
        assert_eq!(unsent.stats(), (LARGE, 0));
        drop(readers);
        assert_eq!(unsent.stats(), (0, 0));
    }

    #[test]
    fn requests_displace_responses_and_a_single_request_always_fits() {
        let unsent = BodyBudget::new(LARGE as u64);
        let mut answer = unsent.keep(large(1), 0);
        assert!(unsent.reserve(LARGE, 0));
        assert_eq!(answer.next_chunk(), Some(Err(TooSlow)));
        assert!(!unsent.reserve(1, 0));
        assert!(unsent.reserve(LARGE, LARGE));
        unsent.release(2 * LARGE);
        assert_eq!(unsent.stats().0, 0);
    }
}
