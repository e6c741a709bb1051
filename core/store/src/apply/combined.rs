//! Applies the operations of several independent calls in one revision (`docs/internals/design/clients.md`).
//!
//! Either all of them succeed, and each gets the stored reply that it would have got alone, or the entry changes
//! nothing. Its proposer then proposes them singly.

use std::collections::BTreeSet;

use minicbor::bytes::ByteVec;

use super::apply_atomically;
use crate::command::reply::{Outcome, Rejection, Reply, TransactionOutcome};
use crate::command::{Action, KeyedOperation, Principal};
use crate::idempotency::NewReply;
use crate::limits::{IDEMPOTENCY_KEY_BYTES, OPERATIONS};
use crate::program::Program;
use crate::store::State;
use crate::validation::check_bounds;

pub(super) fn apply(
    state: &mut State,
    program: &dyn Program,
    principal: &Principal,
    calls: &[KeyedOperation],
) -> Result<Outcome, Rejection> {
    check_bounds("operations", calls.len(), 1..=OPERATIONS)?;
    check_new_keys(state, principal, calls)?;

    let mut results = Vec::with_capacity(calls.len());
    apply_atomically(state, program, principal, None, |entry| {
        for call in calls {
            let outcome = program.apply(&mut entry.txn, principal, &call.operation)?;
            results.push(Outcome::Program(ByteVec::from(outcome)));
        }
        Ok(Outcome::None)
    })?;

    let State { replies, level, now, settings, calendar, revision, .. } = state;
    let time = calendar.time_at(*now);
    for (call, outcome) in calls.iter().zip(&results) {
        let reply = Reply { revision: *revision, replayed: false, result: Ok(outcome.clone()) };
        let stored = NewReply { reply: &reply, is_batch: false };

        // Eviction must keep up, as it does with one entry for each reply.
        replies.advance_time(*level, *now, *now, settings.quota_bytes);
        replies.insert(*level, time, principal, &call.idempotency, stored, settings.quota_bytes);
    }
    Ok(Outcome::Transaction(TransactionOutcome { succeeded: true, results }))
}

/// Rejects the calls if one of them may be a retry.
fn check_new_keys(state: &State, principal: &Principal, calls: &[KeyedOperation]) -> Result<(), Rejection> {
    let mut seen = BTreeSet::new();
    for KeyedOperation { idempotency, .. } in calls {
        check_bounds("idempotency_key", idempotency.key.len(), 1..=IDEMPOTENCY_KEY_BYTES)?;

        let is_known = state.replies.lookup(principal, idempotency, &Action::Noop).is_some();
        if is_known || !seen.insert(&idempotency.key) {
            return Err(Rejection::IdempotencyKeyReused);
        }
    }
    Ok(())
}
