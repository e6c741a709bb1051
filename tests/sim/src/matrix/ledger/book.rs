//! Records what happens to the messages of one consumer, and checks each event as it is seen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::Rule;
use super::account::{Account, Label, Offer, Part, Position};

/// The accounts of one queue or plain subscription.
#[derive(Default)]
pub struct Book {
    pub(super) accounts: BTreeMap<Label, Account>,
    /// The labels in the order of their first delivery.
    pub(super) first_deliveries: Vec<Label>,
    /// The number of messages that responses and `dropped` have reported as removed. They do not say which.
    pub(super) removed: u64,
    /// How many of those may be messages that represent batches.
    pub(super) removed_batches: u64,
    /// The `lost` of the subscriptions, by group. Different groups can count the same message.
    pub(super) lost: BTreeMap<&'static str, u64>,
    pub(super) gaps: Vec<Gap>,
    cancellations: Vec<Cancellation>,
}

/// A report that some of the messages in a range are lost.
#[derive(Debug)]
pub(super) enum Gap {
    Seqs(RangeInclusive<u64>),
    Revisions(RangeInclusive<u64>),
}

struct Cancellation {
    /// The messages with the ID that have not run since.
    labels: BTreeSet<Label>,
    remaining: u64,
}

impl Book {
    /// Opens an account before the request is sent, because a consumer may be faster than the response.
    pub fn offer(&mut self, label: Label, offer: Offer) {
        self.accounts.insert(label, Account::new(offer));
    }

    pub fn accept(&mut self, label: Label, position: Position) {
        self.accounts.entry(label).and_modify(|account| account.position = Some(position));
    }

    pub fn reject(&mut self, label: Label) {
        let is_delivered = self.accounts.remove(&label).is_some_and(|account| account.is_delivered);
        Rule::Once.require(!is_delivered, || format!("message {label} was delivered, but not accepted"));
    }

    /// Records that a send added no message. With `needs_undelivered`, work that has begun does not stand in for it.
    pub fn record_duplicate(&mut self, label: Label, needs_undelivered: bool) {
        let offer = self.accounts[&label].offer.clone();
        self.reject(label);

        let mut originals =
            self.accounts.values().filter(|it| it.offer.id.is_some() && it.offer.id == offer.id);
        let has_original = originals
            .any(|it| it.offer.generation == offer.generation && !(needs_undelivered && it.is_delivered));
        let rule = if offer.generation.is_some() { Rule::Generation } else { Rule::Duplicate };
        rule.require(has_original, || format!("message {label} was discarded as a duplicate: {offer:?}"));
    }

    pub fn record_delivery(&mut self, part: &Part) {
        let label = part.label;
        let Some(account) = self.accounts.get_mut(&label) else {
            return Rule::Once.require(false, || format!("{part:?} was not sent to this consumer"));
        };

        let Offer { generation, group, .. } = &account.offer;
        Rule::Whole.require(part.is_whole, || format!("the value of message {label} is incomplete"));
        Rule::Generation.require(*generation == part.generation, || format!("{part:?} named {generation:?}"));
        Rule::Order.require(*group == part.group, || format!("{part:?} was sent in the group {group:?}"));
        Rule::Once.require(account.handled < account.allowed, || format!("{part:?} was already handled"));

        if !std::mem::replace(&mut account.is_delivered, true) {
            account.arrival = part.arrival;
            self.first_deliveries.push(label);
        }
        for cancellation in &mut self.cancellations {
            if cancellation.labels.remove(&label) {
                let describe = || format!("message {label} ran, but its cancellation did not report it");
                Rule::Remaining.require(cancellation.remaining > 0, describe);
                cancellation.remaining = cancellation.remaining.saturating_sub(1);
            }
        }
    }

    pub fn record_handled(&mut self, label: Label) {
        self.accounts.entry(label).and_modify(|account| account.handled += 1);
    }

    /// Returns whether a message has yet to be handled.
    pub fn is_open(&self, label: Label) -> bool {
        self.accounts.get(&label).is_none_or(|account| account.handled == 0)
    }

    /// Replaces what is known about dead letters by a listing.
    pub fn record_dead_letters(&mut self, listed: &[Part]) {
        self.accounts.values_mut().for_each(|account| account.dead = 0);
        for part in listed {
            Rule::Whole.require(part.is_whole, || format!("the dead letter {part:?} is incomplete"));
            match self.accounts.get_mut(&part.label) {
                Some(account) => account.dead += 1,
                None => Rule::Once.require(false, || format!("the dead letter {part:?} was never accepted")),
            }
        }
    }

    /// Returns the accepted messages with an ID that have not ended.
    pub fn open_with_id(&self, id: &str) -> BTreeSet<Label> {
        let is_open =
            |it: &Account| it.offer.id.as_deref() == Some(id) && it.position.is_some() && it.ended() == 0;
        self.accounts.iter().filter(|(_, account)| is_open(account)).map(|(label, _)| *label).collect()
    }

    /// Records the response to a cancellation, before which the messages `labels` were open.
    pub fn record_cancellation(&mut self, labels: BTreeSet<Label>, removed: u64, remaining: u64) {
        let describe = || format!("removed={removed} remaining={remaining}, but only {labels:?} were open");
        Rule::Remaining.require(removed + remaining <= labels.len() as u64, describe);
        self.record_removed(removed);
        self.cancellations.push(Cancellation { labels, remaining });
    }

    /// Records that a send has replaced the waiting messages with its ID. Only the latest is still owed.
    pub fn record_replacement(&mut self, id: &str) {
        let mut replaced = self.open_with_id(id);
        let latest = replaced.iter().copied().max_by_key(|label| self.accounts[label].position);
        replaced.retain(|label| Some(*label) != latest);
        self.excuse(|label| replaced.contains(&label));
    }

    pub fn record_removed(&mut self, count: u64) {
        self.removed += count;
    }

    pub fn record_lost(&mut self, group: &'static str, count: u64) {
        *self.lost.entry(group).or_default() += count;
    }

    /// Lets a gap stand in for the count of these messages.
    pub fn allow_gap(&mut self, is_allowed: impl Fn(Label) -> bool) {
        for (_, account) in self.accounts.iter_mut().filter(|(label, _)| is_allowed(**label)) {
            account.may_end_in_gap = true;
        }
    }

    /// Allows the counts of removed messages to include this many that represent batches.
    pub fn allow_removed_batches(&mut self, count: u64) {
        self.removed_batches += count;
    }

    /// Takes the items that were read, and are no longer `listed`, out of the count of removed messages.
    pub fn discount_read_items(&mut self, listed: &[Part]) {
        let listed: BTreeSet<_> = listed.iter().map(|part| part.label).collect();
        let gone = self.accounts.iter().filter(|(label, it)| it.handled > 0 && !listed.contains(label));
        self.removed = self.removed.saturating_sub(gone.count() as u64);
    }

    /// Records a gap. It is in revisions for a pattern, whose cursor can be in the middle of the revision `from`.
    pub fn record_gap(&mut self, (from, to): (u64, u64), is_pattern: bool) {
        self.gaps.push(if is_pattern { Gap::Revisions(from..=to) } else { Gap::Seqs(from + 1..=to) });
    }

    /// Records that a client has asked to remove these messages, so they need not end in another way.
    pub fn excuse(&mut self, is_removed: impl Fn(Label) -> bool) {
        for (_, account) in self.accounts.iter_mut().filter(|(label, _)| is_removed(**label)) {
            account.owed = 0;
        }
    }

    /// Records that a seek delivers a message again. If it `is_copied` into a queue, the earlier copy stays too.
    pub fn repeat(&mut self, label: Label, is_copied: bool) {
        if let Some(account) = self.accounts.get_mut(&label) {
            account.allowed += 1;
            account.owed = if is_copied { account.owed + 1 } else { account.handled + 1 };
        }
    }
}
