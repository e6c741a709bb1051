//! Deletes a queue. The deletion takes effect immediately, regardless of the queue's size.
//!
//! If one entry cannot remove all keys, the queue starts a new *incarnation*, whose messages have a different key
//! prefix. Later entries remove the keys of the old incarnation.

use coracle_store::{Cause, Record, Rejection as StoreRejection, Txn};

use super::barrier::Generation;
use super::keys::{INCARNATION_TAGS, QueueKeyKind, QueueKeys};
use super::state::{Delayed, InFlightMessage, MessageBody, QueueHead};
use super::txn::QueueTxn;
use super::{Outcome, Rejection, check_queue, decoded, read, timers};
use crate::EventCause;
use crate::event_detail::explain;

pub(super) fn delete(txn: &mut Txn<'_>, queue: &str) -> Result<Outcome, StoreRejection> {
    check_queue(queue)?;
    let mut queue_txn = QueueTxn::open(txn, queue);
    if !queue_txn.txn.level().queue_delete() {
        return Err(StoreRejection::Malformed);
    }
    if !queue_txn.head.configured && !queue_txn.head.is_visible() {
        return Err(Rejection::NotFound.into());
    }

    if !queue_txn.finish_sweeps() {
        queue_txn.finish();
        return Ok(Outcome::Moved { count: 0, has_more: true });
    }

    let length = queue_txn.head.length();
    queue_txn.invalidate_dedup_ids();
    queue_txn.reset_dropped();
    queue_txn.start_incarnation();
    queue_txn.set_barrier(None)?;
    queue_txn.delete(&queue_txn.keys.active());
    queue_txn.config = read::default_config(queue);
    queue_txn.save_config(false);

    queue_txn.finish();
    Ok(Outcome::Moved { count: length, has_more: false })
}

impl QueueTxn<'_, '_> {
    /// Empties the queue, and starts a new incarnation if this entry cannot remove all keys.
    fn start_incarnation(&mut self) {
        let old_incarnation = self.keys.incarnation;
        if !self.clean_up_incarnation(old_incarnation) {
            // The number must exceed all earlier ones, including any from this same entry.
            let incarnation = self.txn.revision().0.max(old_incarnation.unwrap_or(0) + 1);
            self.head.incarnations_to_clean = Some(self.head.incarnations_to_clean.unwrap_or(0) + 1);
            self.keys.incarnation = Some(incarnation);
            self.head.incarnation = Some(incarnation);
            timers::set_cleanup(self.txn, &self.keys, old_incarnation);
        }

        if let Some(at) = self.head.retention.take() {
            timers::clear_retention(self.txn, &self.keys, at);
        }
        let QueueHead {
            waiting,
            configured,
            incarnation,
            incarnations_to_clean: clearing,
            rate_timer,
            generation,
            ..
        } = self.head;
        self.head = QueueHead {
            waiting,
            configured,
            incarnation,
            incarnations_to_clean: clearing,
            rate_timer,
            generation,
            ..QueueHead::default()
        };
    }

    /// Removes the next batch of keys of an old incarnation.
    pub fn continue_cleanup(&mut self, incarnation: Option<u64>) {
        if self.clean_up_incarnation(incarnation) {
            self.head.incarnations_to_clean =
                self.head.incarnations_to_clean.map(|lives| lives - 1).filter(|lives| *lives > 0);
        } else {
            timers::set_cleanup(self.txn, &self.keys, incarnation);
        }
    }

    /// Removes as many of an incarnation's keys as the entry's budget allows. Returns whether none are left.
    fn clean_up_incarnation(&mut self, incarnation: Option<u64>) -> bool {
        let keys = self.keys.for_incarnation(incarnation);
        for part in INCARNATION_TAGS {
            let all = keys.part(part);
            loop {
                let first =
                    self.txn.view().forward_from_prefix(all.clone()).next().map(|(key, _)| key.clone());
                let Some(key) = first else { break };
                if self.is_over_budget() {
                    return false;
                }

                // A consumer with a message in flight gets a `taken` event.
                let cause = if part == INCARNATION_TAGS[0] { Cause::Broken } else { Cause::Command };
                if let Some(record) = self.txn.take(&key, cause)
                    && let Some((_, part)) = QueueKeys::parse(&key)
                {
                    self.on_key_deleted(part, &record);
                    if matches!(part, QueueKeyKind::Body(_)) {
                        explain(self.txn, &key, EventCause::Deleted, "");
                    }
                }
            }
        }

        true
    }

    /// Cancels the timers of a deleted key, and the run of a scheduled message.
    fn on_key_deleted(&mut self, part: QueueKeyKind, record: &Record) {
        let txn = &mut *self.txn;
        let keys = &self.keys;

        match part {
            QueueKeyKind::InFlight(id) => {
                if let Some(until) = decoded::<InFlightMessage>(&record.value).until {
                    timers::clear_visibility(txn, keys, id, until);
                }
            }
            QueueKeyKind::Delayed(id) => {
                timers::clear_delay(txn, keys, id, decoded::<Delayed>(&record.value).until);
            }
            QueueKeyKind::Generation(slot) => {
                if let Some(at) = decoded::<Generation>(&record.value).deadline {
                    timers::clear_deadline(txn, keys, slot, at);
                }
            }
            QueueKeyKind::Body(id) => {
                let body: MessageBody<'_> = decoded(&record.value);
                if let Some(at) = body.expires {
                    timers::clear_expiry(txn, keys, id, at);
                }
                self.record_run_end(id, &body, EventCause::Deleted);
            }
            _ => {}
        }
    }
}
