//! Checks the keys, values, preconditions and session parameters of a command.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::command::reply::Rejection;
use crate::command::{OpenSession, Precondition};
use crate::feature_level::FeatureLevel;
use crate::ids::{Key, ResourceType, Revision, Value};
use crate::limits::{
    CONTENT_TYPE_BYTES, KEY_BYTES, LOCK_DELAY_MS, META_BYTES, NAME_BYTES, TTL_MS, VALUE_BYTES,
};
use crate::mvcc::record::{ContentType, Record};

pub(crate) fn check_precondition(
    key: &Key,
    precondition: Precondition,
    current: Option<&Arc<Record>>,
) -> Result<(), Rejection> {
    let actual = current.map_or(Revision(0), |current| current.mod_revision);
    let holds = match precondition {
        Precondition::None => true,
        Precondition::Matches(expected) => current.is_some() && actual == expected,
        Precondition::Absent => current.is_none(),
        Precondition::Present => current.is_some(),
    };
    if holds { Ok(()) } else { Err(Rejection::RevisionMismatch(key.clone(), actual)) }
}

pub(crate) fn check_resource_type(key: &Key) -> Result<(), Rejection> {
    let resource_type = key.resource_type().0;
    let kv = ResourceType::KV.0;
    check_bounds("family", resource_type.into(), kv.into()..=kv.into())
}

/// Checks that a key is a plain key with a name of valid length.
pub(crate) fn check_key(key: &Key) -> Result<(), Rejection> {
    check_resource_type(key)?;
    check_bounds("key", key.name().len(), 1..=KEY_BYTES)
}

/// Like [`check_key`], for a key that is read, compared or deleted. An etcd client may have created it with any length.
pub(crate) fn check_existing_key(key: &Key, level: FeatureLevel) -> Result<(), Rejection> {
    if level.reads_long_keys() && key.name().len() > KEY_BYTES {
        check_resource_type(key)
    } else {
        check_key(key)
    }
}

pub(crate) fn check_value(value: &Value, content_type: &ContentType) -> Result<(), Rejection> {
    check_bounds("value", value.len(), 0..=VALUE_BYTES)?;
    match content_type {
        ContentType::Other(name) => check_bounds("content_type", name.len(), 1..=CONTENT_TYPE_BYTES),
        ContentType::Text | ContentType::Binary | ContentType::Json => Ok(()),
    }
}

pub(crate) fn check_session(open: &OpenSession) -> Result<(), Rejection> {
    if open.id.0 == 0 || open.id.0 >> 63 != 0 {
        return Err(Rejection::OutOfBounds {
            what: "session".into(),
            limit: u64::MAX >> 1,
            actual: open.id.0,
        });
    }

    if !TTL_MS.contains(&open.ttl.0) {
        let nearest = open.ttl.0.clamp(*TTL_MS.start(), *TTL_MS.end());
        return Err(Rejection::OutOfBounds { what: "ttl".into(), limit: nearest, actual: open.ttl.0 });
    }
    if let Some(stall_after) = open.stall_after
        && !TTL_MS.contains(&stall_after.0)
    {
        let nearest = stall_after.0.clamp(*TTL_MS.start(), *TTL_MS.end());
        return Err(Rejection::OutOfBounds {
            what: "stall_after".into(),
            limit: nearest,
            actual: stall_after.0,
        });
    }

    if let Some(delay) = open.lock_delay.filter(|delay| delay.0 > LOCK_DELAY_MS) {
        return Err(Rejection::OutOfBounds {
            what: "lock_delay".into(),
            limit: LOCK_DELAY_MS,
            actual: delay.0,
        });
    }

    check_bounds("name", open.name.len(), 0..=NAME_BYTES)?;
    check_bounds("meta", open.meta.len(), 0..=META_BYTES)
}

/// Rejects a number outside `bounds`. The rejection names the bound that was violated.
pub(crate) fn check_bounds(
    what: &str,
    actual: usize,
    bounds: RangeInclusive<usize>,
) -> Result<(), Rejection> {
    if bounds.contains(&actual) {
        return Ok(());
    }
    let nearest = actual.clamp(*bounds.start(), *bounds.end());
    Err(Rejection::OutOfBounds { what: what.into(), limit: nearest as u64, actual: actual as u64 })
}
