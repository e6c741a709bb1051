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
        let (at, limit, created, modified) = (None, None, None, None);
        Self {
            keys,
            at,
            limit,
            sort: SortField::Key,
            descending: false,
            without_values: false,
            created,
            modified,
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
        self.result.count += 1;
        if self.limit == 0 {
            return;
        }
        if self.result.items.len() == self.limit && self.query.is_plain() {
            self.result.more = true;
            return;
        }
        let within = |bounds: Option<(i64, i64)>, revision: Revision| {
            bounds.is_none_or(|(least, max)| (least..=max).contains(&revision.0.cast_signed()))
        };
        if within(self.query.created, record.create_revision)
            && within(self.query.modified, record.mod_revision)
        {
            self.result.items.push((key.clone(), Record::clone(record)));
            if self.result.items.len() / 2 >= self.limit {
                self.sort_and_truncate();
            }
        }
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
        if self.query.without_values {
            self.result.items.iter_mut().for_each(|(_, record)| record.value = [].as_slice().into());
        }
        self.result
    }
}

pub(super) fn view_at(state: &State, at: Option<Revision>) -> Result<View<'_>, Rejection> {
    let Some(at) = at else { return Ok(View::of(state)) };
    let oldest = state.etcd_compact_revision.max(state.history.compacted());
    if at < oldest {
        return Err(Rejection::Compacted(oldest));
    }
    View::at(state, at).map_err(|_| Rejection::FutureRevision(state.revision))
}
