//! Reads and counts key ranges, at the current revision or a past one.

use std::sync::Arc;

use crate::ids::{Key, Revision};
use crate::mvcc::record::Record;
use crate::store::{HistoryError, Order, RangePage, RangeRead, State};
use crate::view::View;

impl State {
    /// Returns `at` if the tail reaches back to it and it is not in the future.
    pub(crate) fn check_readable(&self, at: Revision) -> Result<Revision, HistoryError> {
        if at < self.history.start() {
            Err(self.compacted_error(at))
        } else if at > self.revision {
            Err(HistoryError::Future(self.revision))
        } else {
            Ok(at)
        }
    }

    /// Returns the error for a revision that is older than the tail.
    pub(crate) fn compacted_error(&self, at: Revision) -> HistoryError {
        if at >= self.oldest_readable() {
            HistoryError::Archived
        } else if self.predates(at, self.epoch) {
            HistoryError::BeforeRestore(self.epoch)
        } else {
            HistoryError::Compacted(self.oldest_readable())
        }
    }

    pub(crate) fn page(&self, range: &RangeRead) -> Result<RangePage, HistoryError> {
        let view = View::at(self, range.at.unwrap_or(self.revision))?;
        let span = view.span(&range.start, range.end.as_ref());
        Ok(match range.order {
            Order::Ascending => page(span, range.limit, view.revision()),
            Order::Descending => page(span.rev(), range.limit, view.revision()),
        })
    }

    pub(crate) fn count(&self, range: &RangeRead) -> Result<usize, HistoryError> {
        let view = View::at(self, range.at.unwrap_or(self.revision))?;
        Ok(view.span(&range.start, range.end.as_ref()).count())
    }
}

fn page<'a>(
    mut span: impl Iterator<Item = (&'a Key, &'a Arc<Record>)>,
    limit: usize,
    revision: Revision,
) -> RangePage {
    let items = span.by_ref().take(limit).map(|(key, record)| (key.clone(), record.clone())).collect();
    RangePage { items, more: span.next().is_some(), revision }
}
