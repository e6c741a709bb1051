//! Models the topics as one list of all published messages. Sequence numbers have no gaps, and only a retention limit
//! removes a message.

use std::collections::BTreeMap;

use coracle_recipes::topic::{Operation, Outcome, Overflow, Publish, Retention, is_pattern};
use coracle_recipes::{self as recipes, RecipeOperation};
use coracle_store::{Revision, Timestamp, Value};

use super::{NAME, TOPICS};
use crate::ledger::Entry;
use crate::load::messaging::{described, recipe_call};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation, ensure};

#[derive(Default)]
pub struct Model {
    messages: Vec<Published>,
    bounds: BTreeMap<Box<str>, Retention>,
}

pub struct Published {
    pub seq: u64,
    pub revision: Revision,
    pub body: Value,
    /// The revision that dropped it.
    pub gone: Option<Revision>,
    /// Whether readers that missed the message must be notified. They need not be if a newer value for its key replaced
    /// it.
    pub is_loss: bool,
    /// When the `max_age` of its topic removes it.
    pub expires: Option<Timestamp>,
    topic: Box<str>,
    key: Option<Box<str>>,
    time: Timestamp,
}

impl Published {
    /// The message's position as seen by readers of `subject`.
    pub fn position(&self, subject: &str) -> u64 {
        if is_pattern(subject) { self.revision.0 } else { self.seq }
    }

    pub fn is_in(&self, subject: &str, (from, to): (u64, u64)) -> bool {
        (from + 1..=to).contains(&self.position(subject))
    }

    pub fn is_kept_at(&self, revision: Revision) -> bool {
        self.revision <= revision && self.gone.is_none_or(|gone| revision < gone)
    }
}

/// The topic operation in an entry, and its outcome unless it was rejected.
pub fn on_topics(entry: &Entry) -> Option<(Operation, Option<Outcome>)> {
    let (recipes::Operation::Topic(operation), outcome) = recipe_call(entry)? else { return None };
    Some((operation, outcome.and_then(Operation::outcome)))
}

impl Model {
    pub fn replay(load_context: &LoadContext) -> Result<Self, Violation> {
        let mut model = Self::default();
        for entry in &load_context.ledger().entries {
            model.apply(entry).map_err(|violation| violation.during(entry))?;
        }
        Ok(model)
    }

    /// The messages of a topic or of the pattern, in order.
    pub fn of(&self, subject: &str) -> Vec<&Published> {
        self.messages.iter().filter(|it| is_pattern(subject) || *it.topic == *subject).collect()
    }

    fn apply(&mut self, entry: &Entry) -> Verdict {
        match on_topics(entry) {
            Some((Operation::Configure(topic, Some(bounds)), Some(_))) => {
                self.bounds.insert(topic, bounds);
            }
            Some((Operation::Publish(publish), Some(outcome))) => self.publish(entry, publish, &outcome)?,
            _ => {}
        }

        for dropped in described(entry, "dropped").filter(|it| TOPICS.contains(&&*it.name)) {
            let topic = &*dropped.name;
            let seq = dropped.item.and_then(|seq| seq.parse().ok());
            for it in self
                .messages
                .iter_mut()
                .filter(|it| *it.topic == *topic && Some(it.seq) == seq && it.gone.is_none())
            {
                let is_old = self.bounds[topic].max_age.is_some_and(|age| it.time.after(age) <= entry.time);
                ensure!(
                    is_old,
                    "P1",
                    NAME,
                    "{:?} was dropped within the retention limits of {topic}",
                    it.body
                );
                it.gone = Some(entry.revision);
                it.is_loss = true;
            }
        }
        Ok(())
    }

    fn publish(
        &mut self,
        entry: &Entry,
        Publish { topic, messages, .. }: Publish,
        outcome: &Outcome,
    ) -> Verdict {
        let last = self.of(&topic).len() as u64;
        let bounds = &self.bounds[&topic];
        let revision = entry.revision;
        let expected = Outcome::Published { first: last + 1, last: last + messages.len() as u64 };
        ensure!(
            *outcome == expected,
            "P1",
            NAME,
            "a publish to {topic} returned {outcome:?}, expected {expected:?}"
        );

        self.messages.extend((last + 1..).zip(messages).map(|(seq, it)| Published {
            seq,
            revision,
            body: it.body,
            gone: None,
            is_loss: false,
            expires: bounds.max_age.map(|age| entry.time.after(age)),
            topic: topic.clone(),
            key: it.key,
            time: entry.time,
        }));

        let mut kept = Vec::new();
        for it in self.messages.iter_mut().rev().filter(|it| it.topic == topic && it.gone.is_none()) {
            if bounds.max_per_key.is_some() && it.key.is_some() && kept.contains(&it.key) {
                it.gone = Some(revision);
            } else if bounds.max_messages == Some(kept.len() as u64) {
                ensure!(
                    bounds.overflow == Overflow::DropOldest,
                    "P1",
                    NAME,
                    "{topic} is full but accepted a message"
                );
                it.gone = Some(revision);
                it.is_loss = true;
            } else {
                kept.push(it.key.clone());
            }
        }
        Ok(())
    }
}
