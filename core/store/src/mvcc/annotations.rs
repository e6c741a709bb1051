//! Records who made a change and why its events happened, for readers of the history
//! (`docs/internals/design/storage.md`).
//!
//! No rule reads annotations. They are stored with their change and count towards the size of the history, so every
//! replica must derive the same ones from a log entry.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use crate::command::Principal;

/// Bytes counted per explanation in addition to its reason.
const EXPLANATION_OVERHEAD: usize = 32;
/// The number of principals whose annotations are kept for sharing. Beyond it, the pool starts over.
const POOL_CAPACITY: usize = 1_024;

/// What a change records in addition to its events. A change that has nothing to record has no annotations.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Annotations {
    /// The user or token whose request made the change.
    #[n(0)]
    pub(crate) author: Option<Principal>,
    /// Explanations with the positions of their events, in the order of those.
    #[n(1)]
    pub(crate) explanations: Vec<(u32, Explanation)>,
}

/// A recipe's account of why one event happened.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Explanation {
    /// A code that the recipes define.
    #[n(0)]
    pub cause: u8,
    /// Free-form text, such as the reason that a worker gave for a failure. It may be empty.
    #[n(1)]
    pub reason: Box<str>,
}

impl Annotations {
    pub(crate) fn explanation(&self, position: usize) -> Option<&Explanation> {
        let found = self.explanations.binary_search_by_key(&position, |(position, _)| *position as usize);
        found.ok().map(|index| &self.explanations[index].1)
    }

    /// Returns the annotations of the piece that has the events at `positions`, if it has any.
    pub(crate) fn of_piece(&self, positions: Range<usize>) -> Option<Self> {
        let first = u32::try_from(positions.start).expect("an entry has fewer than 2^32 events");
        let rest = &self.explanations[self.explanations.partition_point(|(at, _)| *at < first)..];
        let within = &rest[..rest.partition_point(|(at, _)| (*at as usize) < positions.end)];
        (self.author.is_some() || !within.is_empty()).then(|| Self {
            author: self.author.clone(),
            explanations: within.iter().map(|(at, explanation)| (at - first, explanation.clone())).collect(),
        })
    }

    /// Returns the size for the history limits. It is also an upper bound for the encoded size.
    pub(crate) fn bytes(&self) -> usize {
        let explanations = self.explanations.iter().map(|(_, it)| EXPLANATION_OVERHEAD + it.reason.len());
        self.author.as_ref().map_or(0, |author| author.0.len() + 8) + explanations.sum::<usize>()
    }
}

/// Lets all changes that record only the same author share one allocation. It is a cache, and not part of the state.
#[derive(Default)]
pub(crate) struct AnnotationPool(BTreeMap<Principal, Arc<Annotations>>);

impl AnnotationPool {
    /// Returns the annotations of a change, or `None` if there is nothing to record.
    pub fn annotate(
        &mut self,
        author: Option<&Principal>,
        explanations: Vec<(u32, Explanation)>,
    ) -> Option<Arc<Annotations>> {
        let shared = author.map(|author| self.of_author(author));
        if explanations.is_empty() {
            return shared;
        }
        Some(Arc::new(Annotations { author: shared.and_then(|it| it.author.clone()), explanations }))
    }

    fn of_author(&mut self, author: &Principal) -> Arc<Annotations> {
        if let Some(shared) = self.0.get(author) {
            return shared.clone();
        }
        if self.0.len() == POOL_CAPACITY {
            self.0.clear();
        }
        let shared = Arc::new(Annotations { author: Some(author.clone()), explanations: Vec::new() });
        self.0.insert(author.clone(), shared.clone());
        shared
    }
}
