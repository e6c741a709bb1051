//! The redrive steps of the queue property test.

use coracle_recipes::queue::{
    self, MessageDetails, MessageId, Operation, Outcome, SkipReason, SkippedMessage,
};
use coracle_store::Revision;
use proptest::prelude::*;

use super::{QUEUE, Run};
use crate::queue::model::{Sent, State};

impl Run {
    /// Redrives dead letters, which must keep their original attributes and send order.
    pub(super) fn redrive(&mut self, limit: u32, revision: u64) -> Result<(), TestCaseError> {
        let letters = self.dead_letters(limit as usize);
        let ids: Vec<_> = letters.iter().map(|letter| letter.death.as_ref().unwrap().id).collect();
        let moved = self.queue(Operation::Redrive { queue: QUEUE.into(), to: None, limit, after: None });
        let next = letters.last().filter(|_| self.model.dead.len() > ids.len()).map(|letter| letter.id);
        prop_assert_eq!(moved, Some(Outcome::Redriven(ids.len() as u64, next)));
        self.revive(ids, revision);
        Ok(())
    }

    /// Redrives some dead letters by ID. Each is moved once, and every other ID is reported.
    pub(super) fn redrive_ids(&mut self, indexes: &[usize], revision: u64) -> Result<(), TestCaseError> {
        let letters = self.dead_letters(usize::MAX);
        let unknown = MessageId { revision: Revision(0), number: 0 };
        let mut ids = Vec::new();
        let mut origins = Vec::new();
        let mut skipped = Vec::new();
        for letter in indexes.iter().map(|index| letters.get(*index)) {
            let id = letter.map_or(unknown, |letter| letter.id);
            match letter.filter(|_| !ids.contains(&id)) {
                Some(letter) => origins.push(letter.death.as_ref().unwrap().id),
                None => skipped.push(SkippedMessage { id, reason: SkipReason::NotFound }),
            }
            ids.push(id);
        }
        let moved = self.queue(Operation::RedriveIds { queue: QUEUE.into(), to: None, ids });
        prop_assert_eq!(moved, Some(Outcome::RedrivenIds(origins.len() as u64, skipped)));
        self.revive(origins, revision);
        Ok(())
    }

    fn dead_letters(&self, limit: usize) -> Vec<MessageDetails> {
        queue::messages(self.store.view(), "q.dead", &queue::MessageQuery { state: None, after: None, limit })
    }

    /// Returns the model's dead letters with these original IDs to the queue, in their send order.
    fn revive(&mut self, mut ids: Vec<MessageId>, revision: u64) {
        ids.sort_unstable();
        for (number, id) in (0..).zip(ids) {
            let at = self.model.dead.iter().position(|dead| dead.id == id).unwrap();
            let dead = self.model.dead.remove(at);
            let id = MessageId { revision: Revision(revision), number };
            self.model.messages.push(Sent { id, state: State::Ready, deliveries: 0, ..dead });
            self.model.totals.sent += 1;
            self.model.assign(revision);
        }
    }
}
