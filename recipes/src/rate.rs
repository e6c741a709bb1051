//! Rate limits: one [token bucket](crate::shared::token_bucket) per name.
//!
//! A caller that is willing to wait *reserves* tokens that have yet to arrive, and learns when they will. Callers are
//! thus served in log order, without a wait queue. A bucket is one key, which a timer deletes once it has refilled.

use std::sync::Arc;

use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, ContentType, Event, InjectedBug, Key, Millis, Principal, Purpose, Record,
    Rejection as StoreRejection, ResourceType, Selection, Timestamp, Txn, View,
};
use minicbor::{Decode, Encode};

pub use crate::shared::token_bucket::{Bucket, MAX_PERIOD, MAX_TOKENS, Rate};
use crate::shared::{names, timer};
use crate::{EventDescription, check_bounds, encode_value};

/// The name of the resource type in API paths.
pub const NAME: &str = "rates";
/// The first byte of every bucket's key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'i');
/// A bucket is kept at least this long, so that a busy one that refills quickly is not deleted again and again.
const MIN_LIFETIME: Millis = Millis(1_000);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Take(#[n(0)] Take),
    /// Refills a bucket.
    #[n(1)]
    Reset(#[n(0)] Box<str>),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Take {
    #[n(0)]
    pub name: Box<str>,
    /// If it differs from the bucket's, it replaces it.
    #[n(1)]
    pub rate: Rate,
    /// 1 up to the burst.
    #[n(2)]
    pub tokens: u64,
    /// Tokens that arrive within this time are reserved.
    #[n(3)]
    pub wait: Millis,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    #[n(0)]
    Taken(#[n(0)] Taken),
    /// Whether the bucket existed.
    #[n(1)]
    Reset {
        #[n(0)]
        existed: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Taken {
    /// Whether the caller got the tokens. If not, none were taken.
    #[n(0)]
    pub allowed: bool,
    #[n(1)]
    pub remaining: u64,
    /// When the tokens are available. An allowed caller must not proceed earlier.
    #[n(2)]
    pub available_at: Timestamp,
    /// The time from the take until `available_at`.
    #[n(3)]
    pub delay: Millis,
}

/// A take that exceeds the rate is not rejected: its outcome says that it is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// The bucket could never have that many tokens.
    #[n(0)]
    ExceedsBurst {
        #[n(0)]
        tokens: u64,
        #[n(1)]
        burst: u64,
    },
}

/// A bucket that was not full recently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RateLimit {
    #[n(0)]
    pub rate: Rate,
    #[n(1)]
    pub bucket: Bucket,
    /// When its timer checks whether it has refilled. Takes do not move the timer, so that each writes only one key.
    #[n(2)]
    timer: Timestamp,
}

/// Reads a bucket. Returns `None` if it is idle.
#[must_use]
pub fn read(view: View<'_>, name: &str) -> Option<RateLimit> {
    view.get(&key(name)).map(|record| decoded(record))
}

/// Lists up to `limit` names of buckets that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().rate_limits() {
        return Err(StoreRejection::Malformed);
    }
    match operation {
        Operation::Take(request) => take(txn, &request).map(Outcome::Taken),
        Operation::Reset(name) => {
            if let Some(limit) = read(txn.view(), &name) {
                timer::clear(txn, limit.timer, RESOURCE_TYPE, name.as_bytes());
            }
            Ok(Outcome::Reset { existed: txn.delete(&key(&name), Cause::Command) })
        }
    }
}

fn take(txn: &mut Txn<'_>, Take { name, rate, tokens, wait }: &Take) -> Result<Taken, StoreRejection> {
    let rate = *rate;
    let tokens = *tokens;
    let now = txn.now();

    check_bounds("name", name.len(), 1, NAME_BYTES)?;
    rate.check()?;
    if !(1..=rate.burst).contains(&tokens) {
        return Err(Rejection::ExceedsBurst { tokens, burst: rate.burst }.into());
    }

    let stored = read(txn.view(), name);
    let carried = stored.map_or_else(Bucket::default, |it| it.bucket.with_rate(it.rate, rate, now));
    // After a much higher rate, repaying its tokens could take days. They cost at most that rate's refill time.
    let refill = stored.map_or(Millis(0), |it| it.bucket.full_at(it.rate, now).since(now));
    let mut bucket = carried.at_most(rate, refill);
    let available_at = bucket.available_at(rate, now, tokens);
    let delay = available_at.since(now);

    let allowed = delay <= *wait;
    // A denial records a new rate too, or a higher one might never apply. One that would forgive debt is not recorded.
    let is_new_rate = stored.is_some_and(|it| it.rate != rate) && bucket == carried;
    if allowed && !(delay.0 > 0 && InjectedBug::WaitingTakeIsFree.is_on()) {
        bucket = bucket.take(rate, now, tokens);
    }

    if allowed || is_new_rate {
        let timer = match stored {
            Some(stored) if stored.rate == rate => stored.timer,
            Some(stored) => {
                timer::clear(txn, stored.timer, RESOURCE_TYPE, name.as_bytes());
                set_timer(txn, name, bucket.full_at(rate, now))
            }
            None => {
                txn.check_quota(Purpose::Coordination, 2 * (KEY_OVERHEAD + name.len() + 32))?;
                set_timer(txn, name, bucket.full_at(rate, now))
            }
        };
        write(txn, name, RateLimit { rate, bucket, timer });
    }

    Ok(Taken { allowed, remaining: bucket.remaining(rate, now), available_at, delay })
}

/// Deletes a bucket that has refilled, or sets its timer again.
pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    let Ok(name) = std::str::from_utf8(what) else { return };
    let Some(limit) = read(txn.view(), name) else { return };
    let full_at = limit.bucket.full_at(limit.rate, txn.now());
    if full_at <= txn.now() {
        txn.delete(&key(name), Cause::Command);
    } else {
        let timer = set_timer(txn, name, full_at);
        write(txn, name, RateLimit { timer, ..limit });
    }
}

/// Does nothing, because buckets are not attached to sessions.
pub(crate) fn on_sessions_ended(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

pub(crate) fn drains(operation: &Operation) -> bool {
    matches!(operation, Operation::Reset(_))
}

/// Describes an event as `taken` or `refilled`.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, _) = names::split(event.key.name())?;
    let bucket = |record: &Arc<Record>| decoded(record).bucket;
    let op = match &event.record {
        None => "refilled",
        // Only the timer was moved.
        Some(record) if Some(bucket(record)) == event.previous.as_ref().map(bucket) => return None,
        Some(_) => "taken",
    };
    Some(EventDescription { family: NAME, op, name, item: None, session: None, token: None })
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Key(key(name))
}

fn decoded(record: &Record) -> RateLimit {
    minicbor::decode(&record.value).expect("a stored bucket must decode")
}

fn key(name: &str) -> Key {
    names::object_prefix(RESOURCE_TYPE, name)
}

fn write(txn: &mut Txn<'_>, name: &str, limit: RateLimit) {
    txn.put(key(name), encode_value(&limit), ContentType::Binary, None);
}

fn set_timer(txn: &mut Txn<'_>, name: &str, full_at: Timestamp) -> Timestamp {
    let at = full_at.max(txn.now().after(MIN_LIFETIME));
    timer::set(txn, at, RESOURCE_TYPE, name.as_bytes());
    at
}
