//! Tells the store what it may assume about the keys of messages, which are created and deleted in bulk.

use std::borrow::Cow;

use coracle_store::{Key, Record};

use crate::shared::timer;
use crate::{queue, topic};

/// See [`coracle_store::Program::derived_timer`].
pub(crate) fn derived_timer(key: &Key, record: &Record) -> Option<Key> {
    match key.resource_type() {
        queue::RESOURCE_TYPE => queue::visibility_timer(key, record),
        topic::RESOURCE_TYPE => topic::delivery_timer(key, record),
        _ => None,
    }
}

/// See [`coracle_store::Program::key_group`].
pub(crate) fn group(key: &Key) -> Option<&[u8]> {
    match key.resource_type() {
        queue::RESOURCE_TYPE => queue::key_group(key),
        topic::RESOURCE_TYPE => topic::key_group(key),
        _ => None,
    }
}

/// See [`coracle_store::Program::account_of`]. Only queues have accounts.
pub(crate) fn account_of<'k>(key: &'k Key, record: &Record) -> Option<Cow<'k, [u8]>> {
    match key.resource_type() {
        queue::RESOURCE_TYPE => queue::account_of(key, record),
        timer::RESOURCE_TYPE => timer::object_of(key, queue::RESOURCE_TYPE).map(Into::into),
        _ => None,
    }
}
