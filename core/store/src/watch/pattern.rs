//! Selects keys by patterns with wildcards, which no prefix or range can express.
//!
//! A pattern is a *shape*, which says where its literal bytes are, and those bytes. Patterns that differ only in the
//! bytes share a shape, so matching a key costs one lookup per shape, however many patterns there are.

use std::collections::{BTreeMap, BTreeSet};

use super::{WatcherId, remove_from};
use crate::ids::{Key, ResourceType};

/// A pattern for the start of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPattern {
    shape: Shape,
    literals: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    resource_type: ResourceType,
    parts: Vec<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// This many literal bytes.
    Literal(usize),
    /// Any bytes before the first of these delimiters.
    Wildcard(&'static [&'static [u8]]),
}

impl KeyPattern {
    /// Creates the pattern that matches all keys of a resource type.
    #[must_use]
    pub fn new(resource_type: ResourceType) -> Self {
        Self { shape: Shape { resource_type, parts: Vec::new() }, literals: Vec::new() }
    }

    /// Requires that these bytes come next.
    pub fn push_literal(&mut self, bytes: &[u8]) {
        self.literals.extend_from_slice(bytes);
        match self.shape.parts.last_mut() {
            Some(Part::Literal(length)) => *length += bytes.len(),
            _ => self.shape.parts.push(Part::Literal(bytes.len())),
        }
    }

    /// Accepts any bytes before the next of these delimiters, one of which must follow.
    pub fn push_wildcard(&mut self, delimiters: &'static [&'static [u8]]) {
        self.shape.parts.push(Part::Wildcard(delimiters));
    }

    #[must_use]
    pub fn matches(&self, key: &Key) -> bool {
        self.shape.literals_of(key).is_some_and(|literals| literals == self.literals)
    }
}

impl Shape {
    /// Returns the bytes that a key has in place of the literals, or `None` if it has another shape.
    fn literals_of(&self, key: &Key) -> Option<Vec<u8>> {
        if key.resource_type() != self.resource_type {
            return None;
        }

        let mut literals = Vec::new();
        let mut rest = key.name();
        for part in &self.parts {
            let length = match *part {
                Part::Literal(length) => {
                    literals.extend_from_slice(rest.get(..length)?);
                    length
                }
                Part::Wildcard(delimiters) => {
                    (0..rest.len()).find(|at| delimiters.iter().any(|it| rest[*at..].starts_with(it)))?
                }
            };
            rest = &rest[length..];
        }

        Some(literals)
    }
}

/// An index of watchers by pattern.
#[derive(Default)]
pub(super) struct PatternIndex {
    patterns: BTreeMap<WatcherId, KeyPattern>,
    shapes: BTreeMap<Shape, BTreeMap<Vec<u8>, BTreeSet<WatcherId>>>,
}

impl PatternIndex {
    pub fn len(&self) -> usize {
        self.patterns.len()
    }

    pub fn insert(&mut self, id: WatcherId, pattern: KeyPattern) {
        let by_literals = self.shapes.entry(pattern.shape.clone()).or_default();
        by_literals.entry(pattern.literals.clone()).or_default().insert(id);
        self.patterns.insert(id, pattern);
    }

    pub fn remove(&mut self, id: WatcherId) {
        let Some(KeyPattern { shape, literals }) = self.patterns.remove(&id) else { return };
        let Some(by_literals) = self.shapes.get_mut(&shape) else { return };
        remove_from(by_literals, &literals, id);
        if by_literals.is_empty() {
            self.shapes.remove(&shape);
        }
    }

    /// Calls `found` for each watcher whose pattern matches the key.
    pub fn matching(&self, key: &Key, found: &mut dyn FnMut(WatcherId)) {
        for (shape, by_literals) in &self.shapes {
            let watchers = shape.literals_of(key).and_then(|literals| by_literals.get(&literals));
            watchers.into_iter().flatten().for_each(|id| found(*id));
        }
    }
}
