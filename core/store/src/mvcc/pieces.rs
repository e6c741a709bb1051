//! Splits a change into pieces and joins them again, so that the archive can store and read a part of a large change.

use std::ops::Range;
use std::sync::Arc;

use crate::mvcc::annotations::{Annotations, Explanation};
use crate::mvcc::history::event_bytes;
use crate::mvcc::record::{Change, Event};

impl Change {
    /// Returns a change that has only the events at `positions`, which must be ascending, and their explanations.
    #[must_use]
    pub fn piece(&self, positions: impl IntoIterator<Item = usize>) -> Self {
        self.with_events(positions.into_iter().map(|position| (self, position)))
    }

    /// Splits the change into pieces of about `bytes` each, and returns the positions of their events. A larger event is
    /// a piece of its own.
    pub fn split(&self, bytes: usize) -> impl Iterator<Item = Range<usize>> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let first = next;
            let mut size = 0;
            while let Some(event) = self.events.get(next) {
                size += event_bytes(event);
                if size > bytes && next > first {
                    break;
                }
                next += 1;
            }
            (next > first).then_some(first..next)
        })
    }

    /// Joins pieces of one change in the given order. Returns `None` if there are none.
    #[must_use]
    pub fn join(pieces: &[Self]) -> Option<Self> {
        let events = pieces.iter().flat_map(|piece| (0..piece.events.len()).map(move |at| (piece, at)));
        Some(pieces.first()?.with_events(events))
    }

    /// Returns a copy of this change whose events are taken from the given changes and positions.
    fn with_events<'a>(&self, sources: impl Iterator<Item = (&'a Self, usize)>) -> Self {
        let mut events: Vec<Event> = Vec::new();
        let mut explanations: Vec<(u32, Explanation)> = Vec::new();
        for (position, (source, at)) in (0..).zip(sources) {
            events.push(source.events[at].clone());
            explanations.extend(source.explanation(at).map(|explanation| (position, explanation.clone())));
        }
        let author = self.author().cloned();
        let annotations = (author.is_some() || !explanations.is_empty())
            .then(|| Arc::new(Annotations { author, explanations }));
        Self::new(self.revision, self.time, events.into(), annotations).with_trace(self.trace.clone())
    }
}
