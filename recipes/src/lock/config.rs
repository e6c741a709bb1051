//! Lock configuration (`lock_delay`, `min_hold`, `max_hold`), the temporary closing of locks, and lock timers.

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{Cause, ContentType, Millis, Purpose, Rejection as StoreRejection, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::{Config, Hold, Lock, MAX_HOLD_MS, MAX_LOCK_DELAY_MS, Mode, Outcome, RESOURCE_TYPE, grant};
use crate::shared::{names, timer};
use crate::wait_queue::{self, decoded};
use crate::{check_bounds, encode_value};

pub(super) const CONFIG: u8 = b's';
pub(super) const CLOSED: u8 = b'd';
/// The tag of the timer that fires when a hold reaches `max_hold`.
const OVERDUE: u8 = b'o';

/// Why and until when a lock is closed. Below feature level 4, only the time was stored.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct LockClosure {
    #[n(0)]
    pub until: Timestamp,
    #[n(1)]
    pub rule: ClosureRule,
    /// The hold whose end closed the lock.
    #[n(2)]
    pub after: Hold,
}

/// The setting that closes a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ClosureRule {
    #[n(0)]
    LockDelay,
    #[n(1)]
    MinHold,
}

impl Default for Config {
    fn default() -> Self {
        Self { lock_delay: Millis(0), min_hold: Millis(0), max_hold: Millis(0) }
    }
}

/// Returns the key of a lock's configuration, for [`crate::Condition::Unchanged`].
#[must_use]
pub fn settings_key(name: &str) -> coracle_store::Key {
    Lock::new(name).part(CONFIG)
}

/// Returns the lock's configuration, if it has one.
pub(super) fn get(lock: &Lock, view: View<'_>) -> Option<Config> {
    view.get(&lock.part(CONFIG)).map(|record| decoded(&record.value))
}

/// Returns the time until which the lock is closed, if it is.
pub(super) fn closed_until(lock: &Lock, view: View<'_>) -> Option<Timestamp> {
    let value = &view.get(&lock.part(CLOSED))?.value;
    Some(minicbor::decode(value).unwrap_or_else(|_| decoded::<LockClosure>(value).until))
}

/// Returns why a lock is closed, if it is closed and the reason was stored.
#[must_use]
pub fn closure(view: View<'_>, name: &str) -> Option<LockClosure> {
    minicbor::decode(&view.get(&Lock::new(name).part(CLOSED))?.value).ok()
}

/// Reopens a closed lock early. Returns whether it was closed.
pub(super) fn reopen(txn: &mut Txn<'_>, lock: &Lock) -> bool {
    let Some(until) = closed_until(lock, txn.view()) else { return false };
    timer::clear(txn, until, RESOURCE_TYPE, &lock.timer_payload(&[CLOSED]));
    txn.delete(&lock.part(CLOSED), Cause::Command)
}

pub(super) fn configure(txn: &mut Txn<'_>, name: &str, config: Config) -> Result<Outcome, StoreRejection> {
    check_bounds("lock", name.len(), 1, NAME_BYTES)?;
    let most = |what: &str, Millis(actual): Millis, most: u64| {
        if actual <= most {
            Ok(())
        } else {
            Err(StoreRejection::OutOfBounds { what: what.into(), limit: most, actual })
        }
    };
    most("lock_delay", config.lock_delay, MAX_LOCK_DELAY_MS)?;
    most("min_hold", config.min_hold, MAX_HOLD_MS)?;
    most("max_hold", config.max_hold, MAX_HOLD_MS)?;

    let lock = Lock::new(name);
    let key = lock.part(CONFIG);
    let is_new = txn.get(&key).is_none();
    if config == Config::default() {
        txn.delete(&key, Cause::Command);
    } else {
        if is_new {
            txn.check_quota(Purpose::Coordination, KEY_OVERHEAD + name.len() + 32)?;
        }
        txn.put(key, encode_value(&config), ContentType::Binary, None);
    }

    Ok(Outcome::Configured { config, is_new })
}

/// Closes the lock until `until`, unless it is already closed for longer.
fn close(txn: &mut Txn<'_>, lock: &Lock, hold: &Hold, rule: ClosureRule, until: Timestamp) {
    let before = closed_until(lock, txn.view());
    if until <= txn.now() || before.is_some_and(|before| before >= until) {
        return;
    }
    let what = lock.timer_payload(&[CLOSED]);
    if let Some(before) = before {
        timer::clear(txn, before, RESOURCE_TYPE, &what);
    }
    timer::set(txn, until, RESOURCE_TYPE, &what);
    let closure = LockClosure { until, rule, after: Hold { meta: "".into(), ..hold.clone() } };
    let value =
        if txn.level().records_lock_delay_cause() { encode_value(&closure) } else { encode_value(&until) };
    txn.put(lock.part(CLOSED), value, ContentType::Binary, None);
}

/// Closes the lock as `lock_delay` and `min_hold` require, after a hold was released or its session ended.
pub(super) fn close_after(txn: &mut Txn<'_>, lock: &Lock, hold: &Hold, cause: Cause) {
    let config = get(lock, txn.view()).unwrap_or_default();
    clear_overdue(txn, lock, hold);
    if cause == Cause::SessionExpired {
        let requested = hold.lock_delay.unwrap_or(Millis(0));
        close(txn, lock, hold, ClosureRule::LockDelay, after(txn.now(), requested.max(config.lock_delay)));
    }
    if hold.terms == Mode::Exclusive {
        close(txn, lock, hold, ClosureRule::MinHold, after(hold.since, config.min_hold));
    }
}

/// Sets the timer that marks a new hold as overdue, if the lock has a `max_hold`.
pub(super) fn start_overdue_timer(txn: &mut Txn<'_>, lock: &Lock, hold: Hold) -> Hold {
    let Some(Config { max_hold, .. }) = get(lock, txn.view()).filter(|config| config.max_hold.0 > 0) else {
        return hold;
    };
    let at = after(hold.since, max_hold);
    timer::set(txn, at, RESOURCE_TYPE, &overdue_timer_payload(lock, &hold));
    let hold = Hold { overdue_at: Some(at), ..hold };
    lock.set_hold(txn, &hold);
    hold
}

/// Cancels the overdue timer of a hold that ends.
pub(super) fn clear_overdue(txn: &mut Txn<'_>, lock: &Lock, hold: &Hold) {
    if let Some(at) = hold.overdue_at {
        timer::clear(txn, at, RESOURCE_TYPE, &overdue_timer_payload(lock, hold));
    }
}

pub(super) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    let Some((name, rest)) = names::split(what) else { return };
    let lock = Lock::new(&name);

    match rest.split_first() {
        Some((&CLOSED, _)) if closed_until(&lock, txn.view()).is_some_and(|until| until <= txn.now()) => {
            txn.delete(&lock.part(CLOSED), Cause::Command);
            grant::grant_waiters(txn, lock);
        }
        Some((&OVERDUE, numbers)) => {
            let key = lock.key(wait_queue::HOLD, numbers);
            let hold = txn.get(&key).map(|record| decoded::<Hold>(&record.value));
            let stands = |hold: &Hold| !hold.overdue && lock.is_hold_valid(txn.view(), hold.token);
            if let Some(hold) = hold.filter(stands) {
                lock.set_hold(txn, &Hold { overdue: true, ..hold });
            }
        }
        Some((&wait_queue::BROKEN, _)) => wait_queue::delete_break_reason(txn, RESOURCE_TYPE, what),
        Some((&wait_queue::HOLD, _)) => {
            lock.delete_broken_batch(txn, |txn, hold| clear_overdue(txn, &lock, hold));
        }
        Some((&wait_queue::WAIT, _)) => {
            grant::grant_waiters(txn, lock);
        }
        _ => {}
    }
}

fn overdue_timer_payload(lock: &Lock, hold: &Hold) -> Vec<u8> {
    lock.timer_payload(&[&[OVERDUE], &hold.key_suffix()[..]].concat())
}

fn after(Timestamp(at): Timestamp, Millis(time): Millis) -> Timestamp {
    Timestamp(at.saturating_add(time))
}
