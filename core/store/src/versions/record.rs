//! Records a version for each versioned key that an entry has changed.
//!
//! This runs on the entry's events after its action, so it covers every way of writing a key: the native API, etcd's
//! transactions, rollbacks, and the end of a session.

use super::VersionPolicy;
use super::layout::{self, VersionRow};
use super::read::same_contents;
use crate::ids::{Key, ResourceType, Revision};
use crate::mvcc::record::{Cause, Event, Record};
use crate::testing::injected_bug::InjectedBug;
use crate::txn::Txn;

impl Txn<'_> {
    /// Records the versions of this entry. Returns whether a request wrote a versioned key, as opposed to deleting it.
    #[inline]
    pub(crate) fn record_versions(&mut self) -> bool {
        !self.state.version_policies.0.is_empty() && self.record_events()
    }

    fn record_events(&mut self) -> bool {
        let mut has_written = false;
        for position in 0..self.events().len() {
            let event = &self.events()[position];
            if event.key.resource_type() != ResourceType::KV
                || (event.record.is_none() && event.previous.is_none())
            {
                continue;
            }
            let Some((prefix, policy)) = self.state.version_policies.covering(&event.key) else { continue };
            has_written |= event.record.is_some() && event.cause == Cause::Command;
            let event = event.clone();
            let prefix = prefix.clone();
            let policy = policy.clone();
            self.record_event(&event, &prefix, &policy);
        }
        has_written
    }

    fn record_event(&mut self, event: &Event, prefix: &Key, policy: &VersionPolicy) {
        let Event { key, record, previous, cause } = event;
        let newest = self.state.versions().newest(key);
        let newest = newest.or_else(|| previous.as_ref().map(|it| self.record_initial_value(key, it)));
        if is_same_version(event) {
            return;
        }
        if record.is_none() && InjectedBug::DeletionNotVersioned.is_on() {
            // Keep the value readable, so that the bug shows as a wrong result and not as a panic.
            return newest
                .zip(previous.as_ref())
                .into_iter()
                .for_each(|((at, _), it)| self.keep_value(key, at, it));
        }

        let revision = self.revision();
        let now = self.now();
        let mut number = 0;
        let mut first = revision;
        let mut absent_since = policy.complete_since;
        let mut has_been_permanent = record.as_ref().is_some_and(|it| it.session().is_none());
        if let Some((replaced, row)) = newest {
            number = row.number + 1;
            first = row.first;
            absent_since = row.absent_since;
            has_been_permanent |= row.has_been_permanent;
            self.supersede_version(event, prefix, replaced, &row);
        }

        let row = VersionRow {
            number,
            first,
            time: Some(now),
            cause: *cause,
            written: record.as_ref().map(|it| (it.create_revision, it.version, it.session())),
            author: Some(self.principal).filter(|it| it.is_authenticated()).cloned(),
            comment: self.state.comment.clone(),
            absent_since,
            has_been_permanent,
            deadline: record.as_ref().and_then(|it| it.deadline()),
        };
        self.put_encoded(layout::version_key(key, revision), &row);
        if record.is_none() {
            self.put_encoded(layout::deleted_key(prefix, now, key), &());
        }

        // One write adds one version. Any further excess comes from a lowered `keep`, and is trimmed in batches.
        self.remove_oldest(key, number, policy.keep);
    }

    /// Keeps the value of the version that `event` replaces. If that version is a deletion, it no longer expires.
    fn supersede_version(&mut self, event: &Event, prefix: &Key, replaced: Revision, row: &VersionRow) {
        let Event { key, previous, .. } = event;
        if let Some(previous) = previous {
            self.keep_value(key, replaced, previous);
        } else if let Some(at) = row.deleted_at() {
            self.delete(&layout::deleted_key(prefix, at, key), Cause::Command);
        }
    }

    fn keep_value(&mut self, key: &Key, revision: Revision, record: &Record) {
        self.put(layout::value_key(key, revision), record.value.clone(), record.content_type.clone(), None);
    }

    /// Records the value that a key had before its prefix was versioned.
    fn record_initial_value(&mut self, key: &Key, record: &Record) -> (Revision, VersionRow) {
        let row = VersionRow {
            number: 0,
            first: Revision(0),
            time: None,
            cause: Cause::Command,
            written: Some((record.create_revision, record.version, record.session())),
            author: None,
            comment: None,
            absent_since: Revision(0),
            has_been_permanent: record.session().is_none(),
            deadline: record.deadline(),
        };
        self.put_encoded(layout::version_key(key, record.mod_revision), &row);
        (record.mod_revision, row)
    }
}

/// Returns whether a write changes neither the key's contents nor whether it is attached to a session.
fn is_same_version(event: &Event) -> bool {
    event.previous.as_ref().zip(event.record.as_ref()).is_some_and(|(previous, record)| {
        same_contents(previous, record) && previous.session().is_some() == record.session().is_some()
    })
}
