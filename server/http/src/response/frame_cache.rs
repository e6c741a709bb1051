//! Caches recently built large frames, so that all watches of the same value send the same bytes.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use coracle_api::ValueEncoding;
use coracle_store::{Key, Revision, Selection};

/// Capacity of the cache in frames. It can be small, because the watches of one value are woken together.
const CAPACITY: usize = 2;

#[derive(Default)]
pub struct FrameCache(Mutex<VecDeque<(FrameCacheKey, Bytes)>>);

/// Everything that a frame about plain keys depends on.
#[derive(Clone, PartialEq, Eq)]
pub struct FrameCacheKey {
    pub selection: Selection,
    pub revision: Revision,
    pub kind: CachedFrameKind,
    pub sse: bool,
    pub values: ValueEncoding,
}

#[derive(Clone, PartialEq, Eq)]
pub enum CachedFrameKind {
    Change {
        is_traced: bool,
    },
    /// The part of a snapshot that starts with this key.
    Snapshot(Key),
}

impl FrameCache {
    pub fn find(&self, what: &FrameCacheKey) -> Option<Bytes> {
        let made = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        made.iter().find(|(other, _)| other == what).map(|(_, frame)| frame.clone())
    }

    pub fn insert(&self, what: FrameCacheKey, frame: Bytes) {
        let mut made = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        made.truncate(CAPACITY - 1);
        made.push_front((what, frame));
    }
}
