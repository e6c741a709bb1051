//! Balances a consumer's book at the end of a cell.

use std::collections::BTreeMap;

use super::Rule;
use super::account::Account;
use super::book::{Book, Gap};

impl Gap {
    fn covers(&self, account: &Account) -> bool {
        account.position.is_some_and(|position| match self {
            Self::Seqs(seqs) => seqs.contains(&position.seq),
            Self::Revisions(revisions) => revisions.contains(&position.revision.0),
        })
    }
}

impl Book {
    pub(super) fn close(&self, consumer: &str) {
        for (label, account) in &self.accounts {
            let describe = || format!("{consumer}: message {label} ended too often: {account:?}");
            Rule::Once.require(account.ended() <= account.allowed, describe);
        }
        self.check_balance(consumer);
        self.check_gaps(consumer);
        self.check_order(consumer);
    }

    /// Checks that the messages that did not end are those that were reported.
    fn check_balance(&self, consumer: &str) {
        let is_in_gap =
            |account: &Account| account.may_end_in_gap && self.gaps.iter().any(|gap| gap.covers(account));
        let unreported = self.accounts.iter().filter(|(_, it)| it.ended() < it.owed && !is_in_gap(it));
        let at_least: u64 = unreported.clone().map(|(_, it)| it.owed - it.ended()).sum();
        let at_most: u64 = self.accounts.values().map(|it| it.allowed.saturating_sub(it.ended())).sum();

        let removed = self.removed + self.lost.values().sum::<u64>();
        Rule::Accounted.require(at_least <= removed, || {
            let first: Vec<_> = unreported.take(3).collect();
            format!("{consumer}: {at_least} messages are missing, and {removed} were reported: {first:?}")
        });

        let removed = self.removed + self.lost.values().max().unwrap_or(&0);
        Rule::TrueLoss.require(removed <= at_most + self.removed_batches, || {
            format!("{consumer}: {removed} messages were reported as removed, but only {at_most} are missing")
        });
    }

    fn check_gaps(&self, consumer: &str) {
        for gap in &self.gaps {
            let is_true = self.accounts.values().any(|it| gap.covers(it) && it.ended() < it.allowed);
            Rule::TrueLoss.require(is_true, || format!("{consumer}: nothing is missing in the gap {gap:?}"));
        }
    }

    /// Checks the order of first deliveries and of arrivals. A message that a seek has repeated has no single place.
    fn check_order(&self, consumer: &str) {
        let delivered = self.first_deliveries.iter().filter_map(|label| self.accounts.get(label));
        let mut latest_of_group = BTreeMap::new();
        let mut arrivals = BTreeMap::new();
        for account in delivered.filter(|it| it.allowed == 1) {
            if let Some(group) = &account.offer.group {
                let is_next = latest_of_group.insert(group, account.position) < Some(account.position);
                Rule::Order
                    .require(is_next, || format!("{consumer}: {account:?} was overtaken in its group"));
            }
            arrivals.extend(account.arrival.map(|id| (account.position, id)));
        }

        let describe = || format!("{consumer}: the messages were forwarded out of order: {arrivals:?}");
        Rule::Order.require(arrivals.values().is_sorted(), describe);
    }
}
