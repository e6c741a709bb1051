//! Compares each reader of the archive with the model. A reader may report missing history, but never a wrong result.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use coracle_raft::storage::archive::{Excess, KeySpan};
use coracle_store::{HistoryError, Key, Order, Revision, Selection, Timestamp};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::fixture::Fixture;

type Checked = Result<(), HistoryError>;

/// Checks reads of the revisions `(after, upto]`. Each method panics on a wrong result, and passes on an error.
pub struct Reads<'a> {
    pub fixture: &'a Fixture,
    pub after: u64,
    pub upto: u64,
}

impl Fixture {
    /// Returns the reads of all retained revisions.
    pub fn reads(&self) -> Reads<'_> {
        Reads { fixture: self, after: self.bounds.compacted, upto: self.bounds.end }
    }

    /// Asserts that every retained revision can be read.
    pub async fn assert_complete(&self) {
        assert_eq!(self.holes(), []);
        self.reads().forward(&[Selection::All], usize::MAX).await.unwrap();
        assert_eq!(self.reads().random(&mut SmallRng::seed_from_u64(0)).await, 0);
    }
}

impl Reads<'_> {
    /// Runs every reader once, with random arguments. Returns how many reported missing history.
    pub async fn random(&self, random: &mut SmallRng) -> usize {
        let history = &self.fixture.history;
        let selections: Vec<_> =
            (0..random.random_range(1..3)).map(|_| history.random_selection(random)).collect();
        let max_bytes = [0, 2000, usize::MAX, usize::MAX][random.random_range(0..4)];
        let mut bound = || match random.random_range(0..3) {
            0 => Bound::Included(history.random_key(random)),
            1 => Bound::Excluded(history.random_key(random)),
            _ => Bound::Unbounded,
        };
        let span = (bound(), bound());
        let key = history.random_key(random);
        let single = (Bound::Included(key.clone()), Bound::Included(key.clone()));
        let order = if random.random() { Order::Ascending } else { Order::Descending };
        let revision = random.random_range(self.after..=self.upto);
        let time = history.range(0, revision).last().map_or(0, |change| change.time.0);
        let results = [
            self.forward(&selections, max_bytes).await,
            self.backward(&selections, max_bytes).await,
            self.events(&selections, max_bytes).await,
            self.whole(max_bytes).await,
            self.last_event(&key).await,
            self.records(&span, order, [1, 3, 1000][random.random_range(0..3)]).await,
            self.records(&single, order, 1).await,
            self.revision_at(Timestamp(time.saturating_sub(random.random_range(0..2)))).await,
            self.time_of_last().await,
        ];
        count_missing(&results)
    }

    pub async fn forward(&self, selections: &[Selection], max_bytes: usize) -> Checked {
        let mut at = self.after;
        let Fixture { archive, history, .. } = self.fixture;
        while at < self.upto {
            let run = archive.changes_after(Revision(at), Revision(self.upto), selections, max_bytes).await?;
            assert!((at + 1..=self.upto).contains(&run.scanned_to.0), "after={at} {:?}", run.scanned_to);
            assert_eq!(run.changes, history.selected(at, run.scanned_to.0, selections), "{selections:?}");
            let before_last: usize = run.changes.iter().rev().skip(1).map(|change| change.bytes()).sum();
            assert!(before_last < max_bytes.max(1));
            at = run.scanned_to.0;
        }
        Ok(())
    }

    async fn events(&self, selections: &[Selection], max_bytes: usize) -> Checked {
        let mut at = self.after;
        let Fixture { archive, history, .. } = self.fixture;
        let selected = |changes: &[std::sync::Arc<coracle_store::Change>]| {
            let all =
                changes.iter().flat_map(|it| it.events.iter().map(|event| (it.revision, event.clone())));
            all.filter(|(_, event)| selections.iter().any(|it| it.matches(event))).collect::<Vec<_>>()
        };
        while at < self.upto {
            let run = archive.events_after(Revision(at), Revision(self.upto), selections, max_bytes).await?;
            assert!(run.scanned_to.0 > at);
            assert_eq!(
                selected(&run.changes),
                selected(history.range(at, run.scanned_to.0)),
                "{selections:?}"
            );
            at = run.scanned_to.0;
        }
        Ok(())
    }

    pub async fn backward(&self, selections: &[Selection], max_bytes: usize) -> Checked {
        let mut at = self.upto;
        let Fixture { archive, history, .. } = self.fixture;
        while at > self.after {
            let mut slice =
                archive.changes_up_to(Revision(self.after), Revision(at), selections, max_bytes).await?;
            let older = slice.older.map_or(self.after, |older| older.0);
            assert!((self.after..at).contains(&older), "newest={at} older={older}");
            slice.changes.reverse();
            assert_eq!(slice.changes, history.selected(older, at, selections), "{selections:?}");
            at = older;
        }
        Ok(())
    }

    pub async fn whole(&self, max_bytes: usize) -> Checked {
        let Fixture { archive, history, .. } = self.fixture;
        let mut changes = archive.whole_changes(Revision(self.after), Revision(self.upto), max_bytes).await?;
        let count = changes.len() as u64;
        assert!(count <= self.upto - self.after);
        assert!(count > 0 || self.after == self.upto);
        changes.reverse();
        assert_eq!(changes, history.range(self.upto - count, self.upto));
        Ok(())
    }

    pub async fn last_event(&self, key: &Key) -> Checked {
        let found = self.fixture.archive.last_event(key, Revision(self.after), Revision(self.upto)).await?;
        let expected = self.fixture.history.range(self.after, self.upto).iter().rev().find_map(|change| {
            Some((change.clone(), change.events.iter().position(|event| event.key == *key)?))
        });
        assert_eq!(found, expected, "{key:?}");
        Ok(())
    }

    pub async fn records(&self, span: &KeySpan, order: Order, limit: usize) -> Checked {
        let Fixture { archive, history, .. } = self.fixture;
        let found =
            archive.records_before(span, Revision(self.after), Revision(self.upto), order, limit).await?;
        let mut prior = BTreeMap::new();
        for change in history.range(self.after, self.upto) {
            for event in change.events.iter().filter(|event| span.contains(&event.key)) {
                prior.entry(event.key.clone()).or_insert_with(|| event.previous.clone());
            }
        }
        let mut expected: Vec<_> = prior.into_iter().collect();
        if order == Order::Descending {
            expected.reverse();
        }
        let more = expected.len() > limit;
        expected.truncate(limit);
        assert_eq!((found.records, found.more), (expected, more), "{span:?} {order:?} limit={limit}");
        Ok(())
    }

    pub async fn revision_at(&self, time: Timestamp) -> Checked {
        let found = self.fixture.archive.revision_at(Revision(self.after), Revision(self.upto), time).await?;
        let earlier = self.fixture.history.range(self.after, self.upto).partition_point(|it| it.time <= time);
        assert_eq!(found.0, self.after + earlier as u64, "{time:?}");
        Ok(())
    }

    pub async fn time_of_last(&self) -> Checked {
        if let Some(last) = self.fixture.history.range(self.after, self.upto).last() {
            assert_eq!(self.fixture.archive.time_of(last.revision).await?, last.time);
        }
        Ok(())
    }

    /// Checks the compaction target for `excess`. The archive must have no hole from `after` on.
    pub async fn cut(&self, excess: Excess) {
        let mut expected = self.after;
        let mut bytes = 0;
        for change in self.fixture.history.range(self.after, self.fixture.bounds.end) {
            if expected - self.after >= excess.changes
                && bytes >= excess.bytes
                && change.time >= excess.before
            {
                break;
            }
            expected = change.revision.0;
            bytes += change.bytes() as u64;
        }
        assert_eq!(self.fixture.archive.cut(Revision(self.after), excess).await.0, expected, "{excess:?}");
    }
}

/// Returns the number of errors, all of which must be [`HistoryError::Missing`].
pub fn count_missing(results: &[Checked]) -> usize {
    results
        .iter()
        .filter_map(|result| result.as_ref().err())
        .inspect(|it| assert_eq!(**it, HistoryError::Missing))
        .count()
}
