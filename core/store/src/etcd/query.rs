//! Reads a range with etcd's semantics: count all keys, then filter, sort and apply the limit.

use std::cmp::Ordering;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::EtcdKeyRange;
use crate::command::reply::Rejection;
use crate::ids::{Key, Revision};
use crate::mvcc::record::Record;
use crate::store::State;
use crate::view::View;

/// The parameters of an etcd range read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RangeQuery {
    #[n(0)]
    pub keys: EtcdKeyRange,
    /// The revision to read at. `None` is the current one.
    #[n(1)]
    pub at: Option<Revision>,
    /// The maximum number of keys to return. `None` returns all, and 0 only counts them.
    #[n(2)]
    pub limit: Option<u64>,
    /// The field to sort by. Ties are returned in key order.
    #[n(3)]
    pub sort: SortField,
    #[n(4)]
    pub descending: bool,
    #[n(5)]
    pub without_values: bool,
    /// The minimum and maximum `create_revision`, inclusive.
    #[n(6)]
    pub created: Option<(i64, i64)>,
    #[n(7)]
    pub modified: Option<(i64, i64)>,
    /// Set in a transaction that writes if the proposing node has already read this range at its past revision: the
    /// [size](RangeResult::response_bytes) of that result. The state machine then checks the revision and the size of
    /// the response, and returns an empty result for the node to replace. Requires feature level 8.
    #[n(8)]
    pub resolved_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum SortField {
    #[n(0)]
    Key,
    #[n(1)]
    Version,
    #[n(2)]
    Created,
    #[n(3)]
    Modified,
    #[n(4)]
    Value,
}

/// The result of a [`RangeQuery`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct RangeResult {
    #[n(0)]
    pub items: Vec<(Key, Record)>,
    /// Whether the limit cut off some keys.
    #[n(1)]
    pub more: bool,
    /// The number of keys in the range, regardless of filters and the limit.
    #[n(2)]
    pub count: u64,
}

impl RangeQuery {
    /// A query for the current records of all these keys, in key order.
    #[must_use]
    pub fn all(keys: EtcdKeyRange) -> Self {
        let at = None;
        let limit = None;
        let created = None;
        let modified = None;
        Self {
            keys,
            at,
            limit,
            sort: SortField::Key,
            descending: false,
            without_values: false,
            created,
            modified,
            resolved_bytes: None,
        }
    }

    /// Returns whether the query is unfiltered and in ascending key order, so that its result is the start of the
    /// range.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.sort == SortField::Key && !self.descending && self.created.is_none() && self.modified.is_none()
    }

    /// Runs the whole query at once.
    #[must_use]
    pub fn run(&self, view: View<'_>) -> RangeResult {
        let mut collector = RangeCollector::new(self);
        self.keys.records(view).for_each(|(key, record)| collector.push(key, record));
        collector.finish()
    }

    fn order(&self, (key, one): &(Key, Record), (other_key, other): &(Key, Record)) -> Ordering {
        let order = match self.sort {
            SortField::Key => key.cmp(other_key),
            SortField::Version => one.version.cmp(&other.version),
            SortField::Created => one.create_revision.cmp(&other.create_revision),
            SortField::Modified => one.mod_revision.cmp(&other.mod_revision),
            SortField::Value => one.value.cmp(&other.value),
        };
        if self.descending { order.reverse() } else { order }
    }
}

/// Builds the result of a query for a caller that scans the range in batches. It holds at most twice the limit.
pub struct RangeCollector<'a> {
    query: &'a RangeQuery,
    limit: usize,
    result: RangeResult,
}

impl<'a> RangeCollector<'a> {
    #[must_use]
    pub fn new(query: &'a RangeQuery) -> Self {
        let limit = query.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        Self { query, limit, result: RangeResult::default() }
    }

    /// Adds the next key of the range.
    pub fn push(&mut self, key: &Key, record: &Arc<Record>) {
        if self.only_counts() {
            return self.skip(1);
        }

        self.result.count += 1;
        let within = |bounds: Option<(i64, i64)>, revision: Revision| {
            bounds.is_none_or(|(least, max)| (least..=max).contains(&revision.0.cast_signed()))
        };
        if within(self.query.created, record.create_revision)
            && within(self.query.modified, record.mod_revision)
        {
            let mut record = Record::clone(record);
            // A value from the archive is not shared with the state, so it is not kept longer than needed.
            if self.query.without_values && self.query.sort != SortField::Value {
                record.value = [].as_slice().into();
            }

            self.result.items.push((key.clone(), record));
            if self.result.items.len() / 2 >= self.limit {
                self.sort_and_truncate();
            }
        }
    }

    /// Returns whether no further key can be part of the result, so that the rest of the range can be [skipped](Self::skip).
    #[must_use]
    pub fn only_counts(&self) -> bool {
        self.wanted() == 0
    }

    /// Returns how many further keys can be part of the result.
    #[must_use]
    pub fn wanted(&self) -> usize {
        if self.limit == 0 || self.query.is_plain() {
            self.limit - self.result.items.len()
        } else {
            usize::MAX
        }
    }

    /// Counts keys that are not part of the result.
    pub fn skip(&mut self, keys: u64) {
        self.result.count += keys;
        self.result.more |= keys > 0 && self.limit > 0;
    }

    fn sort_and_truncate(&mut self) {
        if !self.query.is_plain() {
            self.result.items.sort_by(|one, other| self.query.order(one, other));
        }
        self.result.more |= self.result.items.len() > self.limit;
        self.result.items.truncate(self.limit);
    }

    #[must_use]
    pub fn finish(mut self) -> RangeResult {
        self.sort_and_truncate();
        if self.query.without_values && self.query.sort == SortField::Value {
            self.result.items.iter_mut().for_each(|(_, record)| record.value = [].as_slice().into());
        }
        self.result
    }
}

/// Checks that `at` is retained, in memory or in the archive, and that no client has compacted it.
pub(super) fn check_revision(state: &State, at: Revision) -> Result<(), Rejection> {
    let oldest = state.etcd_compact_revision.max(state.compacted);
    if at < oldest {
        Err(Rejection::Compacted(oldest))
    } else if at > state.revision {
        Err(Rejection::FutureRevision(state.revision))
    } else {
        Ok(())
    }
}

/// Returns the state at `at` for the state machine, which cannot read the archive. It rejects an archived revision as
/// compacted, and the proposing node then retries with [`RangeQuery::resolved_bytes`].
pub(super) fn view_at(state: &State, at: Revision) -> Result<View<'_>, Rejection> {
    check_revision(state, at)?;
    View::at(state, at).map_err(|_| Rejection::Compacted(state.history.start()))
}
