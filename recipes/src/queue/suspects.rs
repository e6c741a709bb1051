//! Gives a queue's [suspects](crate::shared::suspects) their last delivery one at a time.

use coracle_store::{Millis, Timestamp};
use minicbor::{Decode, Encode};

use super::keys::MessageId;
use super::state::{Delayed, MessageBody};
use super::txn::QueueTxn;
use super::{decoded, timers};
use crate::shared::suspects::{MAX_SUSPECTS, MAX_WAIT};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Suspect {
    #[n(0)]
    id: MessageId,
    /// The end of its retry backoff.
    #[n(1)]
    not_before: Timestamp,
}

impl QueueTxn<'_, '_> {
    /// Records a suspect, and returns its delay. That is just the `backoff` if it is its turn.
    pub fn add_suspect(&mut self, id: MessageId, body: &MessageBody<'_>, backoff: Millis) -> Millis {
        self.advance_suspects();
        // A suspect that is blocked behind this message must not be waited for.
        if self.stays_active(body) && body.group.is_some_and(|group| self.has_suspect_in(group)) {
            return backoff;
        }

        let now = self.txn.now();
        let suspects = self.head.suspects.get_or_insert_default();
        if suspects.len() == MAX_SUSPECTS || suspects.iter().any(|suspect| suspect.id == id) {
            return backoff;
        }

        suspects.push(Suspect { id, not_before: now.after(backoff) });
        if suspects.len() == 1 {
            return backoff;
        }

        // The message must not expire while it waits.
        let lifetime = self.end_of_life(body.sent, body.expires).map_or(u64::MAX, |end| end.since(now).0);
        Millis(MAX_WAIT.0.min(lifetime / 2).max(backoff.0))
    }

    /// Ends the wait of the next suspect if the first has left the queue.
    pub fn advance_suspects(&mut self) {
        let Some(mut suspects) = self.head.suspects.take() else { return };
        let gone = suspects.iter().take_while(|suspect| self.record(suspect.id).is_none()).count();
        suspects.drain(..gone);
        let Some(&first) = suspects.first() else { return };
        self.head.suspects = Some(suspects);
        if gone > 0 {
            self.end_wait(first);
        }
    }

    /// Ends the backoff of a suspect that waits for its turn, but not that wait. Returns false for any other message.
    pub fn expedite_suspect(&mut self, id: MessageId) -> bool {
        let mut waiting = self.head.suspects.iter_mut().flatten().skip(1);
        let Some(suspect) = waiting.find(|suspect| suspect.id == id) else { return false };
        suspect.not_before = self.txn.now();
        true
    }

    fn has_suspect_in(&self, group: &str) -> bool {
        let mut records = self.head.suspects.iter().flatten().filter_map(|suspect| self.record(suspect.id));
        records.any(|record| decoded::<MessageBody<'_>>(&record.value).group == Some(group))
    }

    fn end_wait(&mut self, Suspect { id, not_before }: Suspect) {
        let key = self.keys.delayed(id);
        let delayed = self.txn.get(&key).map(|record| decoded::<Delayed>(&record.value));
        // A timer makes it ready, because this entry may have just written its key.
        let until = not_before.max(self.txn.now().after(Millis(1)));
        if let Some(delayed) = delayed.filter(|delayed| delayed.until > until) {
            timers::clear_delay(self.txn, &self.keys, id, delayed.until);
            self.head.delayed -= 1;
            self.delay(id, delayed.history, until, delayed.retry);
        }
    }
}
