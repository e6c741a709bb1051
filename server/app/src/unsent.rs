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

/// Bodies of up to this many bytes are not counted, because a connection buffers that much anyway.
pub const SMALL: usize = 64 * 1024;
/// The size of the chunks in which a larger body is given to a connection.
const PIECE: usize = 32 * 1024;

/// The rest of a response was dropped because its client stopped reading for too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the response was dropped because the client read it too slowly")]
pub struct TooSlow;

/// The node's memory budget for large bodies, and the responses that it holds.
pub struct Unsent {
    max: usize,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    rejected: u64,
    /// The bytes held for requests and, below, for responses.
    requests: usize,
    answers: usize,
    bodies: BTreeMap<u64, Body>,
    next: u64,
    /// The total number of chunks read. It is this module's clock: a response's age is the number of chunks that others
    /// have read since its last one.
    taken: u64,
    dropped: u64,
}

struct Body {
    bytes: Bytes,
    readers: usize,
    /// The clock value when a chunk of this body was last read.
    taken: u64,
}

impl Unsent {
    #[must_use]
    pub fn new(max: u64) -> Arc<Self> {
        Arc::new(Self { max: usize::try_from(max).unwrap_or(usize::MAX), held: Mutex::default() })
    }

    /// The bytes currently held, and the number of responses dropped so far.
    pub fn figures(&self) -> (usize, u64) {
        let held = self.lock();
        (held.requests + held.answers, held.dropped)
    }

    /// Whether another request may be queued. Requests displace responses, so the queue leaves a quarter of the memory
    /// to those: otherwise every overload would abort the large responses that clients are reading.
    pub fn has_room_to_queue(&self) -> bool {
        self.lock().requests <= self.max / 4 * 3
    }

    /// Stores a response for a client that already has its first `at` bytes.
    pub fn keep(self: &Arc<Self>, bytes: Bytes, at: usize) -> Rest {
        let mut held = self.lock();
        held.taken += 1;
        let (taken, end) = (held.taken, bytes.len());
        let same = |body: &Body| body.bytes.as_ptr() == bytes.as_ptr() && body.bytes.len() == end;
        let id = if let Some((id, body)) = held.bodies.iter_mut().find(|(_, body)| same(body)) {
            (body.readers, body.taken) = (body.readers + 1, taken);
            *id
        } else {
            held.next += 1;
            held.answers += end;
            let id = held.next;
            held.bodies.insert(id, Body { bytes, readers: 1, taken });
            held.make_room(self.max, Some(id));
            id
        };
        drop(held);
        Rest { unsent: self.clone(), id, at, end, is_packed: false }
    }

    /// Like [`Self::keep`], for [`Packed`] JSON. Positions and sizes count the packed bytes.
    pub fn keep_packed(self: &Arc<Self>, bytes: Bytes, at: usize) -> Rest {
        let mut rest = self.keep(bytes, at);
        rest.is_packed = true;
        rest
    }

    /// Reserves `bytes` more for a request body that already has `own` bytes. Returns false if they do not fit.
    pub fn take_in(&self, bytes: usize, own: usize) -> bool {
        let mut held = self.lock();
        held.requests += bytes;
        held.make_room(self.max, None);
        // A request is always accepted if it is the only one.
        let fits = held.requests <= self.max || held.requests == own + bytes;
        if !fits {
            held.requests -= bytes;
            held.rejected += 1;
        }
        fits
    }

    /// Requests whose bodies did not fit.
    #[must_use]
    pub fn rejected(&self) -> u64 {
        self.lock().rejected
    }

    /// Releases the bytes that were reserved for a request body.
    pub fn let_go(&self, bytes: usize) {
        self.lock().requests -= bytes;
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Held {
    fn make_room(&mut self, max: usize, newest: Option<u64>) {
        while self.requests + self.answers > max {
            let others = self.bodies.iter().filter(|(id, _)| Some(**id) != newest);
            let Some(id) = others.min_by_key(|(_, body)| body.taken).map(|(id, _)| *id) else { return };
            self.dropped += self.remove(id);
        }
    }

    /// Removes a response, and returns how many readers it had.
    fn remove(&mut self, id: u64) -> u64 {
        let Some(body) = self.bodies.remove(&id) else { return 0 };
        self.answers -= body.bytes.len();
        body.readers as u64
    }
}

/// The memory reserved for a large request body. It is released on drop.
pub struct TakenIn {
    unsent: Arc<Unsent>,
    bytes: usize,
}

impl TakenIn {
    #[must_use]
    pub fn nothing(unsent: Arc<Unsent>) -> Self {
        Self { unsent, bytes: 0 }
    }

    /// Reserves `bytes` more. Returns false if the budget has no space for them.
    pub fn take_in(&mut self, bytes: usize) -> bool {
        let fits = self.unsent.take_in(bytes, self.bytes);
        if fits {
            self.bytes += bytes;
        }
        fits
    }
}

impl Drop for TakenIn {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.unsent.let_go(self.bytes);
        }
    }
}

/// The part of a response that one client has not read yet.
pub struct Rest {
    unsent: Arc<Unsent>,
    id: u64,
    at: usize,
    end: usize,
    is_packed: bool,
}

impl Rest {
    /// The next chunk, or `None` at the end.
    pub fn piece(&mut self) -> Option<Result<Bytes, TooSlow>> {
        if self.at == self.end {
            return None;
        }
        let piece = {
            let mut held = self.unsent.lock();
            held.taken += 1;
            let taken = held.taken;
            let Some(body) = held.bodies.get_mut(&self.id) else { return Some(Err(TooSlow)) };
            body.taken = taken;
            body.bytes.slice(self.at..self.end.min(self.at + PIECE))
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
    pub fn taken(&self) -> usize {
        self.at
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        let mut held = self.unsent.lock();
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
    fn who_took_nothing_for_longest_loses_the_rest() {
        let unsent = Unsent::new(2 * LARGE as u64);
        let (mut stalled, mut reading) = (unsent.keep(large(1), 0), unsent.keep(large(2), 0));
        assert_eq!(stalled.piece(), Some(Ok(Bytes::from(vec![1; PIECE]))));
        assert!(reading.piece().is_some_and(|piece| piece.is_ok()));
        let mut newest = unsent.keep(large(3), 0);
        assert_eq!(stalled.piece(), Some(Err(TooSlow)));
        assert_eq!((stalled.taken(), unsent.figures()), (PIECE, (2 * LARGE, 1)));
        for rest in [&mut reading, &mut newest] {
            while let Some(piece) = rest.piece() {
                piece.unwrap();
            }
            assert_eq!(rest.taken(), LARGE);
        }
        drop((stalled, reading, newest));
        assert_eq!(unsent.figures(), (0, 1));
    }

    #[test]
    fn a_thousand_readers_of_the_same_hold_it_once() {
        let (unsent, frame) = (Unsent::new(2 * LARGE as u64), large(1));
        let readers: Vec<_> = (0..1000).map(|_| unsent.keep(frame.clone(), 0)).collect();
        assert_eq!(unsent.figures(), (LARGE, 0));
        drop(readers);
        assert_eq!(unsent.figures(), (0, 0));
    }

    #[test]
    fn requests_take_the_room_of_answers_and_one_alone_is_always_taken() {
        let unsent = Unsent::new(LARGE as u64);
        let mut answer = unsent.keep(large(1), 0);
        assert!(unsent.take_in(LARGE, 0));
        assert_eq!(answer.piece(), Some(Err(TooSlow)));
        assert!(!unsent.take_in(1, 0));
        assert!(unsent.take_in(LARGE, LARGE));
        unsent.let_go(2 * LARGE);
        assert_eq!(unsent.figures().0, 0);
    }
}
