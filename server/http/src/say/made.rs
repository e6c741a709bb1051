//! Caches recently built large frames, so that all watches of the same value send the same bytes.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use coracle_store::{Key, Revision, Selection};

/// Capacity of the cache in frames. It can be small, because the watches of one value are woken together.
const KEPT: usize = 2;

#[derive(Default)]
pub struct Made(Mutex<VecDeque<(What, Bytes)>>);

/// Everything that a frame about plain keys depends on.
#[derive(Clone, PartialEq, Eq)]
pub struct What {
    pub selection: Selection,
    pub revision: Revision,
    pub kind: Kind,
    pub sse: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Kind {
    Change {
        is_traced: bool,
    },
    /// The part of a snapshot that starts with this key.
    Snapshot(Key),
}

impl Made {
    pub fn find(&self, what: &What) -> Option<Bytes> {
        let made = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        made.iter().find(|(other, _)| other == what).map(|(_, frame)| frame.clone())
    }

    pub fn keep(&self, what: What, frame: Bytes) {
        let mut made = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        made.truncate(KEPT - 1);
        made.push_front((what, frame));
    }
}
