//! Counts the messages that are dropped without being acknowledged or dead-lettered, and rejects delays that could only
//! end that way. Both apply from feature level 4.

use coracle_store::{Level, Millis, Timestamp};
use minicbor::{Decode, Encode};

use super::barrier::End;
use super::desk::Desk;
use super::{MessageId, Refusal, time};

/// How long an idle, unconfigured queue is kept only for its count of dropped messages.
const REMEMBERED: Millis = Millis(14 * 24 * 3_600_000);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Dropped {
    #[n(0)]
    pub count: u64,
    /// The count is kept at least until this time, for which a timer is set.
    #[n(1)]
    until: Timestamp,
}

impl Desk<'_, '_> {
    /// Removes and counts a message that is past its TTL or the retention, or belongs to a dropped generation.
    pub fn drop_counted(&mut self, id: MessageId) {
        if self.remove(id, End::Dropped) {
            self.count_dropped();
        }
    }

    pub fn count_dropped(&mut self) {
        if self.txn.level() < Level::FOUR {
            return;
        }
        let (before, until) = (self.head.dropped, self.txn.now().after(REMEMBERED));
        if before.is_none_or(|before| before.until != until) {
            self.forget_dropped();
            time::set_forgetting(self.txn, &self.keys, until);
        }
        self.head.dropped = Some(Dropped { count: before.map_or(0, |before| before.count) + 1, until });
    }

    pub fn forget_dropped(&mut self) {
        if let Some(dropped) = self.head.dropped.take() {
            time::clear_forgetting(self.txn, &self.keys, dropped.until);
        }
    }

    /// Returns whether the count must be kept even if the queue is idle.
    pub fn remembers_dropped(&self) -> bool {
        self.head.dropped.is_some_and(|dropped| self.head.configured || dropped.until > self.txn.now())
    }

    /// Rejects a delay that is at least as long as the queue's retention or the message's TTL.
    pub fn check_delay(&self, delay: Millis, ttl: Option<Millis>) -> Result<(), Refusal> {
        let retention = self.config.retention;
        match ttl {
            _ if self.txn.level() < Level::FOUR => Ok(()),
            _ if delay >= retention => Err(Refusal::DelayPastRetention(delay, retention)),
            Some(ttl) if delay >= ttl => Err(Refusal::DelayPastTtl(delay, ttl)),
            _ => Ok(()),
        }
    }
}
