//! Applies one log entry to the state.
//!
//! The steps are: advance log time, authorize the command, look up its idempotency key, check its guards, run its
//! action, and record the reply. A rejected action is rolled back completely.

use std::sync::Arc;

use crate::access::{Denial, Judge};
use crate::claim::{self, ClaimId, Step};
use crate::command::{Action, Command, Comparison, Condition, Operation, Principal, Transaction};
use crate::etcd::Room;
use crate::ids::{Key, Timestamp};
use crate::level::Level;
use crate::limits::{
    CHANGE_BYTES, IDEMPOTENCY_KEY_BYTES, KEY_OVERHEAD, OPERATIONS, TRANSACTION_KEYS,
    TRANSACTION_RESPONSE_BYTES,
};
use crate::operations::{bounded, check_named, written_once};
use crate::program::Program;
use crate::record::{Change, Record};
use crate::reply::{Outcome, Refusal, Reply, TransactionOutcome};
use crate::restore;
use crate::store::{State, Store};
use crate::txn::{Txn, View};

impl Store {
    /// Applies one log entry and advances log time to `max(now, time)`. Any input produces a reply: bytes that do not
    /// decode are rejected with [`Rejection::Malformed`].
    pub fn apply(&mut self, time: Timestamp, command: &[u8]) -> Reply {
        let Self { state, program } = self;
        let before = state.now;
        state.now = state.now.max(time);
        state.replies.pass(state.level, before, state.now, state.settings.quota_bytes);
        // Normally an `Advance` entry gets here first. Any other entry must not grant to an expired token either, so
        // this is a separate revision that stays if the command is rejected.
        if state.next_waiter_expiry().is_some_and(|at| at <= state.now) {
            state.trace = None;
            let _ = change(state, &**program, &Principal::cluster(), None, |entry| {
                entry.evict_expired();
                Ok(Outcome::None)
            });
        }
        let revision = state.revision;
        let refused = |refusal| Reply { revision, replayed: false, result: Err(refusal) };
        let Ok((Command { principal, idempotency, mut guards, action }, trace)) =
            Command::decode_traced(command)
        else {
            return refused(Refusal::Malformed);
        };
        state.trace = trace;
        state.basis = if let Action::Proven(basis, _) = &action { Some(*basis) } else { None };
        let action = match judged(state, &**program, &principal, &mut guards, action) {
            Ok(action) => action,
            Err(refusal) => return refused(refusal),
        };
        if let Some(asked) = &idempotency {
            if let Err(refusal) = bounded("idempotency_key", asked.key.len(), 1..=IDEMPOTENCY_KEY_BYTES) {
                return refused(refusal);
            }
            match state.replies.answer(&principal, asked, &action) {
                Some(Ok(reply)) => return Reply { replayed: true, ..reply },
                Some(Err(refusal)) => return refused(refusal),
                None => {}
            }
        }
        // An entry that raises the feature level is itself applied at the previous level.
        let level = state.level;
        let result = run(state, &**program, &principal, &guards, action).map_err(|refusal| match refusal {
            Refusal::SessionExpired(id) => View::of(state).check_epoch(id).err().unwrap_or(refusal),
            refusal => refusal,
        });
        // A write that is larger than the whole quota does not show that the store is full.
        if let Err(Refusal::QuotaExceeded(_, quota)) = result
            && let bytes = (command.len() + KEY_OVERHEAD) as u64
            && bytes <= quota
        {
            state.wanted = bytes.max(quota.saturating_sub(state.keys.live_bytes) + 1);
        }
        let reply = Reply { revision: state.revision, replayed: false, result };
        if let Some(asked) = &idempotency {
            state.replies.remember(level, state.now, &principal, asked, &reply);
        }
        reply
    }
}

/// Unwraps the action and checks that the principal may run it. This comes before the idempotency lookup, because a
/// stored reply may contain data that the principal is no longer allowed to see.
fn judged(
    state: &State,
    program: &dyn Program,
    who: &Principal,
    guards: &mut [Condition],
    action: Action,
) -> Result<Action, Refusal> {
    let (basis, mut action) = match action {
        Action::TakeBack(action) if state.level >= Level::SIX => return Ok(*action),
        Action::Proven(basis, action) if state.level >= Level::SIX => (Some(basis), *action),
        action => (None, action),
    };
    if !state.policy.is_closed() {
        return Ok(action);
    }
    if basis.is_some_and(|basis| state.policy.proves(&basis, who).is_none_or(|end| end <= state.now)) {
        return Err(Denial::Stranger.into());
    }
    let rights = state.policy.rights(who, state.now).ok_or(Denial::Stranger)?;
    if !rights.is_admin() {
        Judge::new(View::of(state), program, who, rights).command(guards, &mut action)?;
    }
    Ok(action)
}

fn run(
    state: &mut State,
    program: &dyn Program,
    who: &Principal,
    guards: &[Condition],
    action: Action,
) -> Result<Outcome, Refusal> {
    check_guards(View::of(state), program, guards)?;
    match action {
        Action::Claim(claiming) if state.level >= Level::THREE => {
            let spared =
                matches!(claiming.step, Step::Withdraw | Step::Abandon).then_some(claiming.asker.claim);
            let is_recorded = claiming.step == Step::Ask && who.is_known();
            let requested = if is_recorded { claiming.stakes.clone() } else { Vec::new() };
            claim::take_step(state, program, *claiming, |state, operation| {
                change(state, program, who, spared, |entry| {
                    entry.operate(operation).inspect(|_| entry.record_claim(&requested))
                })
            })
        }
        Action::BeginEpoch(epoch) if state.level >= Level::SEVEN => {
            restore::begin_pending(state, program, epoch);
            Ok(Outcome::None)
        }
        action => change(state, program, who, None, |entry| entry.act(action)),
    }
}

/// Runs `act` atomically: it commits as at most one revision, or is rolled back. For `spared`, see
/// [`claim::end_released_claims`].
pub(crate) fn change(
    state: &mut State,
    program: &dyn Program,
    who: &Principal,
    spared: Option<ClaimId>,
    act: impl FnOnce(&mut Entry<'_>) -> Result<Outcome, Refusal>,
) -> Result<Outcome, Refusal> {
    let (before, kept) = (state.revision, state.history.bytes());
    let mut entry = Entry { txn: Txn::begin(state, who), program, who, removable: None };
    let result = act(&mut entry);
    match &result {
        Ok(_) => entry.txn.commit(),
        Err(_) => entry.txn.roll_back(),
    }
    if state.revision > before {
        claim::end_stakes(state, program, spared);
        if is_huge(state, state.history.bytes().saturating_sub(kept)) && state.level >= Level::FIVE {
            state.forget_history();
        }
    }
    result
}

/// Returns whether the newest change exceeds [`CHANGE_BYTES`]. `counted` is its size as the history counts it, which
/// excludes the names of content types.
fn is_huge(state: &State, counted: usize) -> bool {
    let names = |change: &Arc<Change>| {
        let records = change.events.iter().flat_map(|event| [&event.record, &event.previous]).flatten();
        records.map(|record| record.content_type.name_bytes()).sum::<usize>()
    };
    // An event's two content type names take less than four times its counted size, so small changes need no sum.
    counted > CHANGE_BYTES / 5
        && counted + state.history.change(state.revision).map_or(0, names) > CHANGE_BYTES
}

/// The context in which one log entry is applied.
pub(crate) struct Entry<'a> {
    pub txn: Txn<'a>,
    pub program: &'a dyn Program,
    pub who: &'a Principal,
    /// How many keys the ranges of a transaction may still delete.
    pub removable: Option<usize>,
}

impl Entry<'_> {
    fn act(&mut self, action: Action) -> Result<Outcome, Refusal> {
        match action {
            Action::Noop => Ok(Outcome::None),
            Action::One(operation) => self.operate(operation),
            Action::Transaction(transaction) => self.transact(transaction),
            Action::Expire(expiries) => Ok(Outcome::Expired(self.expire(&expiries))),
            Action::Doubt(missing, renewed) => {
                self.doubt(&missing, &renewed);
                Ok(Outcome::None)
            }
            Action::Compact(target) => {
                let state = &mut *self.txn.state;
                state.compact(target);
                Ok(Outcome::Compacted(state.history.compacted()))
            }
            Action::Configure(settings) => {
                self.txn.state.settings = settings;
                Ok(Outcome::None)
            }
            Action::Raise(level) => {
                let before = self.txn.state.level;
                self.txn.state.level = before.max(level);
                if before < Level::SEVEN {
                    self.record_earlier_waiters();
                }
                Ok(Outcome::None)
            }
            Action::Etcd(ask) if self.txn.state.level >= Level::FIVE => self.ask(ask),
            Action::Access(changes)
                if self.txn.state.level >= Level::SIX
                    && changes.iter().all(|change| change.applies_at(self.txn.state.level)) =>
            {
                self.txn.change_access(self.who, changes)?;
                self.evict_revoked();
                Ok(Outcome::None)
            }
            Action::SetIncarnation(incarnation) if self.txn.state.level >= Level::SEVEN => {
                let state = &mut *self.txn.state;
                state.incarnation.get_or_insert((incarnation, state.revision));
                Ok(Outcome::None)
            }
            // Below the action's feature level, reject it exactly as a version that does not know it would.
            Action::Claim(_)
            | Action::Etcd(_)
            | Action::Access(_)
            | Action::SetIncarnation(_)
            | Action::BeginEpoch(_)
            | Action::TakeBack(_)
            | Action::Proven(..) => Err(Refusal::Malformed),
            Action::Advance => {
                self.stall();
                self.program.advance(&mut self.txn);
                Ok(Outcome::None)
            }
        }
    }

    fn transact(&mut self, transaction: Transaction) -> Result<Outcome, Refusal> {
        let Transaction { conditions, then, otherwise } = transaction;
        self.removable = Some(TRANSACTION_KEYS);
        if conditions.len() > OPERATIONS || then.len() + otherwise.len() > OPERATIONS {
            return Err(Refusal::TooManyOperations(OPERATIONS as u64));
        }
        conditions.iter().try_for_each(|condition| check_condition(condition, self.txn.level()))?;
        // Validate both branches, so that a mistake shows up before its branch is first chosen.
        written_once(&then, self.txn.revision())?;
        written_once(&otherwise, self.txn.revision())?;
        let view = self.txn.view();
        let succeeded = conditions.iter().all(|condition| holds(view, self.program, condition).is_ok());
        let results = self.operate_all(if succeeded { then } else { otherwise })?;
        if self.txn.level() >= Level::SEVEN {
            // The results share their values with the state, so nothing has been copied yet.
            let mut room = Room::new(TRANSACTION_RESPONSE_BYTES);
            for result in &results {
                if let Outcome::Got(key, Some(record)) = result {
                    room.take(key, record)?;
                }
            }
        }
        Ok(Outcome::Transaction(TransactionOutcome { succeeded, results }))
    }

    /// Applies the operations in order. All sessions that the list closes end together at the first close, so that
    /// nothing released by one of them is granted to another.
    fn operate_all(&mut self, operations: Vec<Operation>) -> Result<Vec<Outcome>, Refusal> {
        let closing: Vec<_> = operations.iter().filter_map(Operation::closes).collect();
        let mut outcomes = Vec::new().into_iter();
        let mut results = Vec::with_capacity(operations.len());
        for operation in operations {
            if operation.closes().is_none() {
                results.push(self.operate(operation)?);
                continue;
            }
            if outcomes.len() == 0 {
                outcomes = self.close(&closing)?.into_iter();
            }
            results.extend(outcomes.next());
        }
        Ok(results)
    }
}

fn check_guards(view: View<'_>, program: &dyn Program, guards: &[Condition]) -> Result<(), Refusal> {
    if guards.len() > OPERATIONS {
        return Err(Refusal::TooManyOperations(OPERATIONS as u64));
    }
    for (position, guard) in (0..).zip(guards) {
        check_condition(guard, view.level())?;
        holds(view, program, guard).map_err(|refusal| refusal.unwrap_or(Refusal::GuardFailed(position)))?;
    }
    Ok(())
}

/// Checks that a condition on a key names a plain key, and not the internal state of a recipe.
fn check_condition(condition: &Condition, level: Level) -> Result<(), Refusal> {
    match condition {
        Condition::Exists(key, _)
        | Condition::ModRevision(key, ..)
        | Condition::CreateRevision(key, ..)
        | Condition::Version(key, ..)
        | Condition::Value(key, ..) => check_named(key, level),
        Condition::Alive(_) | Condition::Program(_) => Ok(()),
    }
}

/// Evaluates a condition. If a recipe's condition is false, the error contains the recipe's reason.
fn holds(view: View<'_>, program: &dyn Program, condition: &Condition) -> Result<(), Option<Refusal>> {
    let number = |key: &Key, of: fn(&Record) -> u64| view.get(key).map_or(0, |record| of(record));
    let held = match condition {
        Condition::Exists(key, expected) => view.get(key).is_some() == *expected,
        Condition::ModRevision(key, comparison, than) => {
            comparison.holds(&number(key, |record| record.mod_revision.0), &than.0)
        }
        Condition::CreateRevision(key, comparison, than) => {
            comparison.holds(&number(key, |record| record.create_revision.0), &than.0)
        }
        Condition::Version(key, comparison, than) => {
            comparison.holds(&number(key, |record| record.version), than)
        }
        Condition::Value(key, comparison, than) => {
            view.get(key).is_some_and(|record| comparison.holds(&record.value, than))
        }
        Condition::Alive(id) => view.session(*id).is_some(),
        Condition::Program(encoded) => return program.check(view, encoded).map_err(Some),
    };
    if held { Ok(()) } else { Err(None) }
}

impl Comparison {
    pub(crate) fn holds<T: Ord>(self, actual: &T, than: &T) -> bool {
        match self {
            Self::Equal => actual == than,
            Self::NotEqual => actual != than,
            Self::Less => actual < than,
            Self::Greater => actual > than,
        }
    }
}

/// Copies a record for use in a reply.
pub(crate) fn answer(record: Option<&Arc<Record>>) -> Option<Record> {
    record.map(|record| Record::clone(record))
}
