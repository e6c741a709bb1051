//! Runs a range query, and takes room for its response while it collects the keys.
//!
//! A range can be as large as the data. One that finds no room drops what it has collected, only measures the rest, and
//! runs again once it has room for all of it.

use std::sync::Arc;

use coracle_store::etcd::{RangeCollector, RangeQuery, RangeResult};
use coracle_store::{Key, Record, Revision};

use super::scan::{Visitor, visit};
use crate::request::body_budget::SMALL;
use crate::{ApiError, App};

/// What a key adds to a response besides its name and value, including the structures that it is built from.
const KEY_OVERHEAD_BYTES: usize = 128;

/// How the result of a range is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    Whole,
    /// In messages that each copy only their own values.
    InParts,
}

/// Runs a query as of `at`, or else the current revision, and also returns the newest revision at its start.
pub(super) async fn run_query(
    app: &App,
    query: &RangeQuery,
    at: Option<Revision>,
    sent: Sent,
) -> Result<(RangeResult, Revision), ApiError> {
    let mut measured = MeasuredCollector::new(app, query, sent);
    let newest = visit(app, &query.keys, at, &mut measured).await?;
    if let Some(collector) = measured.collector {
        return Ok((collector.finish(), newest));
    }

    app.await_room(measured.bytes).await?;
    let mut collector = RangeCollector::new(query);
    let newest = Box::pin(visit(app, &query.keys, at, &mut collector)).await?;
    Ok((collector.finish(), newest))
}

struct MeasuredCollector<'a> {
    app: &'a App,
    /// `None` once there was no room.
    collector: Option<RangeCollector<'a>>,
    counts_values: bool,
    /// How many more keys the response can have.
    keys_left: usize,
    bytes: usize,
    /// The bytes that there is room for.
    room: usize,
}

impl<'a> MeasuredCollector<'a> {
    fn new(app: &'a App, query: &'a RangeQuery, sent: Sent) -> Self {
        // A filter may leave few of the values that are visited.
        let is_filtered = query.created.is_some() || query.modified.is_some();
        Self {
            app,
            collector: Some(RangeCollector::new(query)),
            counts_values: sent == Sent::Whole && !query.without_values && !is_filtered,
            keys_left: query.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX),
            bytes: 0,
            room: SMALL,
        }
    }

    fn measure(&mut self, key: &Key, record: &Record) {
        self.keys_left -= 1;
        self.bytes += KEY_OVERHEAD_BYTES + key.as_bytes().len();
        if self.counts_values {
            self.bytes += record.value.len();
        }

        if self.bytes > self.room && self.collector.is_some() {
            self.room = self.bytes + SMALL;
            self.collector.take_if(|_| !self.app.try_room(self.room));
        }
    }
}

impl Visitor for MeasuredCollector<'_> {
    fn visit(&mut self, key: &Key, record: &Arc<Record>) {
        if self.keys_left > 0 {
            self.measure(key, record);
        }
        if let Some(collector) = &mut self.collector {
            collector.push(key, record);
        }
    }

    fn wanted(&self) -> usize {
        self.collector.as_ref().map_or(self.keys_left, RangeCollector::wanted)
    }

    fn skip(&mut self, keys: u64) {
        if let Some(collector) = &mut self.collector {
            collector.skip(keys);
        }
    }
}
