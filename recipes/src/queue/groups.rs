//! Message groups: decides which message of a group is ready, and which are blocked behind it.
//!
//! A group has at most one ready message, its first waiting one, and only while fewer than `group_concurrency` of its
//! messages are *active*. An active message is in flight, or awaits a retry that must not be overtaken. Delivering the
//! ready message therefore never has to skip anything, however many groups there are.

use coracle_store::{InjectedBug, Key, View};
use minicbor::{Decode, Encode};

use super::keys::{MessageId, QueueKeys, ReadyPosition};
use super::state::{DeliveryHistory, MessageBody};
use super::txn::QueueTxn;
use super::{decoded, encoded, timers};
use crate::shared::{incremental, names};

/// A group whose name starts with this has one active message at a time, whatever the queue's `group_concurrency`.
pub const SCHEDULE_GROUP_PREFIX: &str = "schedule:";

/// The state of a group that has waiting or active messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Group {
    ready: Option<ReadyPosition>,
    active: u32,
}

#[derive(Encode, Decode)]
struct GroupRecord {
    #[n(0)]
    ready: Option<ReadyPosition>,
    /// Absent if it is 0 with a ready message, or 1 without. It always is with a concurrency of 1.
    #[n(1)]
    active: Option<u32>,
}

fn read_group(view: View<'_>, keys: &QueueKeys, name: &str) -> Option<Group> {
    let GroupRecord { ready, active } = decoded(&view.get(&keys.group_head(name))?.value);
    Some(Group { ready, active: active.unwrap_or(ready.is_none().into()) })
}

/// Returns the position at which a message is if it is ready. In a fair queue, only its group knows it.
pub(super) fn position_if_ready(
    view: View<'_>,
    keys: &QueueKeys,
    id: MessageId,
    body: &MessageBody<'_>,
) -> ReadyPosition {
    let of_group = body.group.and_then(|name| read_group(view, keys, name)?.ready);
    of_group.filter(|position| position.id == id).unwrap_or_else(|| QueueTxn::ready_position(id, body))
}

/// Returns whether a group has as many active messages as it may, given that it has a blocked one.
pub(super) fn is_at_limit(view: View<'_>, keys: &QueueKeys, name: &str) -> bool {
    read_group(view, keys, name).is_some_and(|group| group.ready.is_none())
}

impl QueueTxn<'_, '_> {
    /// Makes a message ready, or blocks it behind the others of its group.
    pub fn make_ready(&mut self, id: MessageId, body: &MessageBody<'_>, history: &DeliveryHistory) {
        let position = Self::ready_position(id, body);
        let Some(name) = body.group else { return self.put_ready(position, history) };

        match self.group(name) {
            None => {
                let position = self.with_next_turn(position);
                self.promote(name, 0, position, history);
            }
            Some(Group { ready: Some(other), active }) if position < other.without_turn() => {
                self.demote(name, other);
                self.promote(name, active, position.with_turn_of(other), history);
            }
            Some(group) => {
                self.block(name, position, history);
                if group.ready.is_none() && group.active < self.concurrency(name) {
                    self.refill(name, group);
                }
            }
        }
    }

    /// Requeues an active message at its old position, ahead of the later messages of its group.
    pub fn requeue(&mut self, id: MessageId, body: &MessageBody<'_>, history: &DeliveryHistory) {
        let Some(name) = body.group else { return self.make_ready(id, body, history) };
        let position = Self::ready_position(id, body);
        if InjectedBug::GroupOvertakes.is_on() && self.first_blocked(name).is_some() {
            self.leave_group(id, body);
            return self.block(name, position, history);
        }
        let group = self.group_without(name, id);
        if group.ready.is_some() {
            self.write_group(name, group);
            return self.make_ready(id, body, history);
        }
        self.block(name, position, history);
        self.refill(name, group);
    }

    /// Updates the group of a message that was ready or active, and no longer is.
    pub fn leave_group(&mut self, id: MessageId, body: &MessageBody<'_>) {
        if let Some(name) = body.group {
            self.refill(name, self.group_without(name, id));
        }
    }

    /// Takes a message out of the ready state for delivery. Returns false if its group's concurrency has been lowered
    /// and does not allow that, in which case the message is blocked instead.
    pub fn activate_message(&mut self, position: ReadyPosition, body: &MessageBody<'_>) -> bool {
        let group = body.group.map(|name| (name, self.group(name).map_or(0, |group| group.active)));
        if let Some((name, active)) = group.filter(|(name, active)| *active >= self.concurrency(name)) {
            self.refill(name, Group { ready: Some(position), active });
            return false;
        }
        self.delete(&self.keys.ready(position));
        *self.counter_for(position) -= 1;
        self.end_turn(position);
        if let Some((name, active)) = group {
            self.refill(name, Group { ready: None, active: active + 1 });
        }
        true
    }

    /// Returns whether a message stays active while it awaits a retry. That only serves the order within its group.
    pub fn stays_active(&self, body: &MessageBody<'_>) -> bool {
        body.group.is_none_or(|name| self.concurrency(name) == 1)
    }

    pub fn has_group(&self, name: &str) -> bool {
        self.group(name).is_some()
    }

    /// Applies a new order or `group_concurrency` to one batch of groups, starting at the encoded name `from`. A timer continues.
    pub fn review_groups(&mut self, from: &[u8]) {
        let all = self.keys.all_group_heads();
        let batch = incremental::batch_size(self.txn);
        let end = Key::after_prefix(all.as_bytes());
        let keys = self.txn.view().span(&all.extended(&[from]), end.as_ref()).take(batch + 1);
        let groups: Vec<String> = keys
            .filter_map(|(key, _)| Some(names::split(&key.as_bytes()[all.as_bytes().len()..])?.0))
            .collect();

        for (reviewed, name) in groups.iter().enumerate() {
            if reviewed == batch || self.is_over_budget() {
                return timers::set_group_review(self.txn, &self.keys, name);
            }

            let Some(mut group) = self.group(name) else { continue };
            let has_turn = |position: &ReadyPosition| position.slot != 0;
            let misplaced = group.ready.take_if(|position| has_turn(position) != self.config.flow().fair);
            if let Some(position) = misplaced {
                self.demote(name, position);
            }

            if misplaced.is_some() || group.ready.is_some() != (group.active < self.concurrency(name)) {
                self.refill(name, group);
            }
        }
    }

    fn concurrency(&self, name: &str) -> u32 {
        match self.config.flow().group_concurrency {
            _ if name.starts_with(SCHEDULE_GROUP_PREFIX) => 1,
            0 => u32::MAX,
            limit => limit,
        }
    }

    fn group(&self, name: &str) -> Option<Group> {
        read_group(self.txn.view(), &self.keys, name)
    }

    /// Returns a group's state without one of its ready or active messages.
    fn group_without(&self, name: &str, id: MessageId) -> Group {
        match self.group(name) {
            Some(group) if group.ready.is_some_and(|ready| ready.id == id) => Group { ready: None, ..group },
            Some(group) => Group { active: group.active.saturating_sub(1), ..group },
            None => Group { ready: None, active: 0 },
        }
    }

    /// Writes a group's state, after giving it a ready message if and only if it may have one.
    fn refill(&mut self, name: &str, mut group: Group) {
        if group.active >= self.concurrency(name) {
            if let Some(position) = group.ready.take() {
                self.demote(name, position);
            }
        } else if group.ready.is_none()
            && let Some((position, history)) = self.first_blocked(name)
        {
            self.delete(&self.keys.blocked(name, position));
            self.head.blocked -= 1;
            let position = self.with_next_turn(position);
            return self.promote(name, group.active, position, &history);
        }
        self.write_group(name, group);
    }

    fn first_blocked(&self, name: &str) -> Option<(ReadyPosition, DeliveryHistory)> {
        let (key, record) = self.txn.view().forward_from_prefix(self.keys.blocked_of(name)).next()?;
        Some((
            ReadyPosition::from_key(key).expect("a blocked key ends with a position"),
            decoded(&record.value),
        ))
    }

    /// Makes a message, which has no state key, the ready one of its group.
    fn promote(&mut self, name: &str, active: u32, position: ReadyPosition, history: &DeliveryHistory) {
        self.write_group(name, Group { ready: Some(position), active });
        self.put_ready(position, history);
    }

    /// Blocks a group's ready message. The caller writes the group's state.
    fn demote(&mut self, name: &str, position: ReadyPosition) {
        let key = self.keys.ready(position);
        let history = self.txn.get(&key).map(|record| decoded::<DeliveryHistory>(&record.value));
        self.delete(&key);
        self.head.ready -= 1;
        self.block(name, position.without_turn(), &history.unwrap_or_default());
    }

    fn put_ready(&mut self, position: ReadyPosition, history: &DeliveryHistory) {
        self.put(self.keys.ready(position), encoded(history));
        *self.counter_for(position) += 1;
    }

    fn block(&mut self, name: &str, position: ReadyPosition, history: &DeliveryHistory) {
        self.put(self.keys.blocked(name, position), encoded(history));
        self.head.blocked += 1;
    }

    fn write_group(&mut self, name: &str, Group { ready, active }: Group) {
        let key = self.keys.group_head(name);
        if ready.is_none() && active == 0 {
            self.delete(&key);
        } else {
            let active = Some(active).filter(|active| *active != u32::from(ready.is_none()));
            self.put(key, encoded(GroupRecord { ready, active }));
        }
    }
}
