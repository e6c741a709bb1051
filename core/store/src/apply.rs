//! Applies one log entry to the state.
//!
//! The steps are: advance log time, authorize the command, look up its idempotency key, check its guards, run its
//! action, record the reply, and evict old changes from memory. A rejected action is rolled back completely.

mod combined;
mod conditions;
mod operations;
mod reclaim;

use std::sync::Arc;

use crate::apply::conditions::{check_condition, check_guards, evaluate_condition};
use crate::apply::operations::check_no_duplicate_keys;
use crate::auth::{AuthChange, Authorizer, Denial};
use crate::command::reply::{Outcome, Rejection, Reply, TransactionOutcome};
use crate::command::{
    Action, Command, Condition, IdempotencyKey, Operation, Principal, Settings, Transaction,
};
use crate::entry_context::EntryContext;
use crate::etcd::ResponseBudget;
use crate::feature_level::FeatureLevel;
use crate::idempotency::NewReply;
use crate::ids::{Revision, Timestamp};
use crate::limits::{
    CHANGE_BYTES, COMMENT_BYTES, IDEMPOTENCY_KEY_BYTES, KEY_OVERHEAD, OPERATIONS, TRANSACTION_KEYS,
    TRANSACTION_RESPONSE_BYTES,
};
use crate::mvcc::record::{Cause, Change, Record};
use crate::program::Program;
use crate::restore;
use crate::session::claim::{self, ClaimId, ClaimStep};
use crate::store::{State, Store};
use crate::txn::Txn;
use crate::validation::check_bounds;
use crate::view::View;

impl Store {
    /// Applies one log entry and advances log time to `max(now, time)`. Any input produces a reply: bytes that do not
    /// decode are rejected with [`Rejection::Malformed`].
    pub fn apply(&mut self, time: Timestamp, command: &[u8]) -> Reply {
        let tail_bytes = self.state.history.footprint();
        let reply = self.apply_with_reclaimed_space(time, command);
        self.state.evict(tail_bytes);
        reply
    }

    fn apply_command(&mut self, time: Timestamp, command: &[u8]) -> Reply {
        let Self { state, program } = self;
        begin_entry(state, &**program, time);

        let revision = state.revision;
        let rejected = |rejection| Reply { revision, replayed: false, result: Err(rejection) };
        let Ok((Command { principal, idempotency, mut guards, action }, trace)) =
            Command::decode_traced(command)
        else {
            return rejected(Rejection::Malformed);
        };

        state.trace = trace;
        state.credential =
            if let Action::WithCredential(credential, _) = &action { Some(*credential) } else { None };
        state.select_write_rates(&**program, &principal, &action);
        let action = match authorize(state, &**program, &principal, &mut guards, action) {
            Ok(action) => action,
            Err(rejection) => return rejected(rejection),
        };

        if let Some(idempotency_key) = &idempotency {
            if let Err(rejection) =
                check_bounds("idempotency_key", idempotency_key.key.len(), 1..=IDEMPOTENCY_KEY_BYTES)
            {
                return rejected(rejection);
            }
            if let Some(stored) = stored_reply(state, &**program, &principal, idempotency_key, &action) {
                return stored.unwrap_or_else(rejected);
            }
        }

        expire_overdue_keys(state, &**program, &guards, &action);

        // An entry that raises the feature level is itself applied at the previous level.
        let level = state.level;
        let result =
            run(state, &**program, &principal, &guards, action).map_err(|rejection| match rejection {
                Rejection::SessionExpired(id) => View::of(state).check_epoch(id).err().unwrap_or(rejection),
                rejection => rejection,
            });
        if let Err(Rejection::QuotaExceeded { quota, .. }) = result {
            record_rejected_write(state, command.len(), quota);
        }

        let reply = Reply { revision: state.revision, replayed: false, result };
        if let Some(idempotency_key) = &idempotency {
            store_reply(state, level, &principal, idempotency_key, &reply);
        }
        reply
    }
}

/// Resets what the previous entry has left behind, advances log time, and evicts the waiters whose tokens have expired.
fn begin_entry(state: &mut State, program: &dyn Program, time: Timestamp) {
    let before = state.now;
    state.comment = None;
    state.short_outcome = None;
    state.is_batch = false;
    state.now = state.now.max(time);
    state.replies.advance_time(state.level, before, state.now, state.settings.quota_bytes);

    // Normally an `Advance` entry gets here first. Any other entry must not grant to an expired token either, so
    // this is a separate revision that stays if the command is rejected.
    if state.next_waiter_expiry().is_some_and(|at| at <= state.now) {
        state.trace = None;
        let _ = apply_atomically(state, program, &Principal::cluster(), None, |entry| {
            entry.evict_expired();
            Ok(Outcome::None)
        });
    }
}

/// Deletes the keys of a command whose deadlines have passed. This is a separate revision, because time causes it.
fn expire_overdue_keys(state: &mut State, program: &dyn Program, guards: &[Condition], action: &Action) {
    let overdue = state.overdue_keys(guards, action);
    if overdue.is_empty() {
        return;
    }

    apply_beside_command(state, program, |txn| {
        for key in &overdue {
            txn.delete(key, Cause::Expired);
        }
    });
}

/// Commits a change that the cluster makes before a command, as a revision of its own.
fn apply_beside_command(state: &mut State, program: &dyn Program, change: impl FnOnce(&mut Txn<'_>)) {
    // These belong to the command's own revision.
    let trace = state.trace.take();
    let comment = state.comment.take();
    let write_rates = std::mem::take(&mut state.write_rates);
    let _ = apply_atomically(state, program, &Principal::cluster(), None, |entry| {
        change(&mut entry.txn);
        Ok(Outcome::None)
    });

    state.trace = trace;
    state.comment = comment;
    state.write_rates = write_rates;
}

/// Returns the result for a retry of an earlier command, or `None` if the command is new and must run.
fn stored_reply(
    state: &State,
    program: &dyn Program,
    principal: &Principal,
    idempotency_key: &IdempotencyKey,
    action: &Action,
) -> Option<Result<Reply, Rejection>> {
    let stored = state.replies.lookup(principal, idempotency_key, action)?;
    Some(stored.map(|mut reply| {
        if Some(reply.revision) <= state.compacted_by_client {
            reply.remove_values();
            reply.remove_messages(program.has_messages());
        }
        if let Ok(Outcome::Program(outcome)) = &mut reply.result
            && let Some(whole) = program.complete_outcome(View::of(state), outcome)
        {
            *outcome = whole.into();
        }
        Reply { replayed: true, ..reply }
    }))
}

/// Stores a reply for retries, in its short form if the program has provided one.
fn store_reply(
    state: &mut State,
    level: FeatureLevel,
    principal: &Principal,
    idempotency_key: &IdempotencyKey,
    reply: &Reply,
) {
    let is_from_program = matches!(reply.result, Ok(Outcome::Program(_)));
    let short = state.short_outcome.take().filter(|_| is_from_program);
    let short = short.map(|outcome| Reply { result: Ok(Outcome::Program(outcome.into())), ..*reply });
    let time = state.calendar.time_at(state.now);
    let stored =
        NewReply { reply: short.as_ref().unwrap_or(reply), is_batch: state.is_batch && is_from_program };
    state.replies.insert(level, time, principal, idempotency_key, stored, state.settings.quota_bytes);
}

/// Records how much space a command needed that the quota has rejected.
fn record_rejected_write(state: &mut State, command_bytes: usize, quota: u64) {
    let bytes = (command_bytes + KEY_OVERHEAD) as u64;
    // A write that is larger than the whole quota does not show that the store is full.
    if bytes <= quota {
        state.rejected_bytes = bytes.max(quota.saturating_sub(state.keys.live_bytes) + 1);
    }
}

/// Unwraps the action and checks that the principal may run it. This comes before the idempotency lookup, because a
/// stored reply may contain data that the principal is no longer allowed to see.
fn authorize(
    state: &mut State,
    program: &dyn Program,
    principal: &Principal,
    guards: &mut [Condition],
    action: Action,
) -> Result<Action, Rejection> {
    let (credential, action) = match action {
        Action::Cleanup(action) if state.level.access_control() => return Ok(*action),
        Action::WithCredential(credential, action) if state.level.access_control() => {
            (Some(credential), *action)
        }
        action => (None, action),
    };

    let mut action = match action {
        Action::WithComment(comment, action) if state.level.keeps_versions() => {
            check_bounds("comment", comment.len(), 1..=COMMENT_BYTES)?;
            state.comment = Some(comment);
            *action
        }
        action => action,
    };

    if !state.policy.is_auth_enabled() {
        return Ok(action);
    }
    if credential.is_some_and(|credential| {
        state.policy.credential_expiry(&credential, principal).is_none_or(|end| end <= state.now)
    }) {
        return Err(Denial::Unauthenticated.into());
    }

    let rights = state.policy.rights(principal, state.now).ok_or(Denial::Unauthenticated)?;
    if !rights.is_admin() {
        Authorizer::new(View::of(state), program, principal, rights).check_command(guards, &mut action)?;
    }
    Ok(action)
}

fn run(
    state: &mut State,
    program: &dyn Program,
    principal: &Principal,
    guards: &[Condition],
    action: Action,
) -> Result<Outcome, Rejection> {
    check_guards(View::of(state), program, guards)?;
    match action {
        Action::Claim(claim_command) if state.level.tracks_claims() => {
            let spared = matches!(claim_command.step, ClaimStep::Withdraw | ClaimStep::Abandon)
                .then_some(claim_command.requester.claim);
            let is_recorded = claim_command.step == ClaimStep::Request && principal.is_authenticated();
            let requested = if is_recorded { claim_command.resources.clone() } else { Vec::new() };
            claim::apply_step(state, program, *claim_command, |state, operation| {
                apply_atomically(state, program, principal, spared, |entry| {
                    entry.apply_operation(operation).inspect(|_| entry.record_claim(&requested))
                })
            })
        }
        Action::BeginEpoch(epoch) if state.level.logged_epochs() => {
            restore::begin_pending(state, program, epoch);
            Ok(Outcome::None)
        }
        Action::Combined(calls) if state.level.combines_calls() => {
            combined::apply(state, program, principal, &calls)
        }
        action => apply_atomically(state, program, principal, None, |entry| entry.apply_action(action)),
    }
}

/// Runs `act` atomically: it commits as at most one revision, or is rolled back. For `spared`, see
/// [`claim::end_released_claims`].
pub(crate) fn apply_atomically(
    state: &mut State,
    program: &dyn Program,
    principal: &Principal,
    spared: Option<ClaimId>,
    act: impl FnOnce(&mut EntryContext<'_>) -> Result<Outcome, Rejection>,
) -> Result<Outcome, Rejection> {
    let message_types = program.message_types();
    let before = state.revision;
    let kept = state.history.bytes();
    let usage = state.usage(message_types);

    let mut entry =
        EntryContext { txn: Txn::begin(state, principal), program, principal, delete_budget: None };
    let result = act(&mut entry).and_then(|outcome| {
        if entry.txn.record_versions() {
            entry.txn.check_versions(usage.total)?;
        }
        if entry.txn.level().quota_by_net_growth() {
            entry.txn.end_empty_sessions();
        }
        let reserve_used = entry.txn.settle_quota(usage, entry.txn.state.usage(message_types))?;
        entry.txn.charge_write_rates()?;
        entry.txn.state.reserve_used = reserve_used;
        Ok(outcome)
    });

    match &result {
        Ok(_) => entry.txn.commit(),
        Err(_) => entry.txn.roll_back(),
    }

    if state.revision > before {
        claim::end_released_claims(state, program, spared);
        if is_oversized(state, state.history.bytes().saturating_sub(kept)) {
            if state.level.archives_history() {
                state.evict_all();
            } else if state.level.drops_oversized_changes() {
                state.clear_history();
            }
        }
    }
    result
}

/// Returns whether the newest change exceeds [`CHANGE_BYTES`]. `counted` is its size as the history counts it, which
/// excludes the names of content types.
fn is_oversized(state: &State, counted: usize) -> bool {
    let names = |change: &Arc<Change>| {
        let records = change.events.iter().flat_map(|event| [&event.record, &event.previous]).flatten();
        records.map(|record| record.content_type.name_bytes()).sum::<usize>()
    };
    // An event's two content type names take less than four times its counted size, so small changes need no sum.
    counted > CHANGE_BYTES / 5
        && counted + state.history.change(state.revision).map_or(0, names) > CHANGE_BYTES
}

impl EntryContext<'_> {
    fn apply_action(&mut self, action: Action) -> Result<Outcome, Rejection> {
        match action {
            Action::Noop => Ok(Outcome::None),
            Action::One(operation) => self.apply_operation(operation),
            Action::Transaction(transaction) => self.apply_transaction(transaction),
            Action::Expire(expiries) => Ok(Outcome::Expired(self.expire_sessions(&expiries))),
            Action::MarkSuspect(missing, renewed) => {
                self.mark_suspect(&missing, &renewed);
                Ok(Outcome::None)
            }
            Action::Compact(target) => Ok(Outcome::Compacted(self.compact(target))),
            Action::Configure(settings) => {
                self.configure(settings);
                Ok(Outcome::None)
            }
            Action::RaiseLevel(level) => {
                self.raise_level(level);
                Ok(Outcome::None)
            }
            Action::Etcd(command) if self.txn.state.level.etcd_commands() => self.apply_etcd(command),
            Action::Auth(changes)
                if self.txn.state.level.access_control()
                    && changes.iter().all(|change| change.applies_at(self.txn.state.level)) =>
            {
                self.change_auth(changes)
            }
            Action::SetIncarnation(incarnation) if self.txn.state.level.incarnations() => {
                let state = &mut *self.txn.state;
                state.incarnation.get_or_insert((incarnation, state.revision));
                Ok(Outcome::None)
            }
            Action::Versions(command) if self.txn.state.level.keeps_versions() => {
                self.txn.apply_version_command(*command)
            }
            Action::CorrectClocks(offset) if self.txn.state.level.corrects_clocks() => {
                self.txn.state.calendar.correct(self.txn.state.now, offset);
                Ok(Outcome::None)
            }
            Action::CountDown(update) if self.txn.state.level.counts_down_sessions() => {
                self.txn.state.countdown.apply(update);
                Ok(Outcome::None)
            }
            // Below the action's feature level, reject it exactly as a version that does not know it would.
            Action::Claim(_)
            | Action::Etcd(_)
            | Action::Auth(_)
            | Action::SetIncarnation(_)
            | Action::CorrectClocks(_)
            | Action::CountDown(_)
            | Action::Combined(_)
            | Action::BeginEpoch(_)
            | Action::Cleanup(_)
            | Action::Versions(_)
            | Action::WithComment(..)
            | Action::WithCredential(..) => Err(Rejection::Malformed),
            Action::Advance => {
                self.mark_stalled();
                self.program.advance(&mut self.txn);
                self.txn.advance_versions();
                self.txn.expire_keys();
                Ok(Outcome::None)
            }
        }
    }

    fn change_auth(&mut self, changes: Vec<AuthChange>) -> Result<Outcome, Rejection> {
        let changes_roles =
            changes.iter().any(|it| matches!(it, AuthChange::Role { .. } | AuthChange::SetEnabled { .. }));
        self.txn.apply_auth_changes(self.principal, changes)?;

        self.evict_revoked();
        if changes_roles {
            self.program.roles_changed(&mut self.txn);
        }
        Ok(Outcome::None)
    }

    /// Compacts the history up to `target`, and returns the new compact revision.
    fn compact(&mut self, target: Revision) -> Revision {
        let state = &mut *self.txn.state;
        state.compact(target);
        state.evict_batch();
        if state.level.compacts_stored_replies() && *self.principal != Principal::cluster() {
            state.compacted_by_client = state.compacted_by_client.max(Some(target.min(state.compacted)));
        }
        state.compacted
    }

    fn configure(&mut self, mut settings: Settings) {
        // A version that does not know this field ignores it.
        settings.history_memory.take_if(|_| !self.txn.level().archives_history());
        self.txn.state.settings = settings;
        self.txn.state.evict_batch();
    }

    fn raise_level(&mut self, level: FeatureLevel) {
        let before = self.txn.state.level;
        self.txn.state.level = before.max(level);
        self.txn.state.keys.charge_as_of(before.max(level), self.program);
        self.txn.state.settings.upgrade_defaults(before, before.max(level));
        if !before.evicts_waiters() {
            self.record_earlier_waiters();
        }
        if level > before {
            self.program.upgrade(&mut self.txn, before);
        }
    }

    fn apply_transaction(&mut self, transaction: Transaction) -> Result<Outcome, Rejection> {
        let Transaction { conditions, then, otherwise } = transaction;
        self.delete_budget = Some(TRANSACTION_KEYS);
        if conditions.len() > OPERATIONS || then.len() + otherwise.len() > OPERATIONS {
            return Err(Rejection::TooManyOperations(OPERATIONS as u64));
        }

        conditions.iter().try_for_each(|condition| check_condition(condition, self.txn.level()))?;
        // Validate both branches, so that a mistake shows up before its branch is first chosen.
        check_no_duplicate_keys(&then, self.txn.revision())?;
        check_no_duplicate_keys(&otherwise, self.txn.revision())?;

        let view = self.txn.view();
        let succeeded =
            conditions.iter().all(|condition| evaluate_condition(view, self.program, condition).is_ok());
        let results = self.apply_operations(if succeeded { then } else { otherwise })?;

        if self.txn.level().limits_transaction_cost() {
            // The results share their values with the state, so nothing has been copied yet.
            let mut budget = ResponseBudget::new(TRANSACTION_RESPONSE_BYTES);
            for result in &results {
                if let Outcome::Got(key, Some(record)) = result {
                    budget.charge(key, record)?;
                }
            }
        }

        Ok(Outcome::Transaction(TransactionOutcome { succeeded, results }))
    }

    /// Applies the operations in order. All sessions that the list closes end together at the first close, so that
    /// nothing released by one of them is granted to another.
    fn apply_operations(&mut self, operations: Vec<Operation>) -> Result<Vec<Outcome>, Rejection> {
        let closing: Vec<_> = operations.iter().filter_map(Operation::closed_session).collect();
        let mut outcomes = Vec::new().into_iter();
        let mut results = Vec::with_capacity(operations.len());
        for operation in operations {
            if operation.closed_session().is_none() {
                results.push(self.apply_operation(operation)?);
                continue;
            }
            if outcomes.len() == 0 {
                outcomes = self.close_sessions(&closing)?.into_iter();
            }
            results.extend(outcomes.next());
        }
        Ok(results)
    }
}

/// Copies a record for use in a reply.
pub(crate) fn clone_record(record: Option<&Arc<Record>>) -> Option<Record> {
    record.map(|record| Record::clone(record))
}
