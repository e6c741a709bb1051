//! The limits on the messages of a topic, and which of them were set.
//!
//! From feature level 13, only a limit that was set removes a message that is still [owed](super::owed). Earlier levels
//! stored the defaults like any other value, so a stored value that equals the default counts as set only if it is marked.

use coracle_store::{FeatureLevel, Millis};
use minicbor::{Decode, Encode};

use super::log::TopicState;

/// The maximum value of `max_per_key`. It is small because each publish counts a key's messages.
pub const MAX_PER_KEY: u64 = 100;
pub const DEFAULT_MAX_AGE: Millis = Millis(24 * 3_600_000);
pub const DEFAULT_MAX_BYTES: u64 = 64 * 1024 * 1024;

/// The limits on the messages that a topic retains. `None` means unlimited.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Retention {
    #[n(0)]
    pub max_age: Option<Millis>,
    /// A limit on the total size. Each message counts its body, key and headers, plus [`super::MESSAGE_OVERHEAD`].
    #[n(1)]
    pub max_bytes: Option<u64>,
    #[n(2)]
    pub max_messages: Option<u64>,
    /// A limit for each message key: 1..=[`MAX_PER_KEY`]. With 1, the topic is a table of current values.
    #[n(3)]
    pub max_per_key: Option<u64>,
    #[n(4)]
    pub overflow: Overflow,
    /// Marks a `max_age` that was set to the value of the default.
    #[n(5)]
    pub is_age_set: Option<bool>,
    /// The same for `max_bytes`.
    #[n(6)]
    pub is_size_set: Option<bool>,
    /// Set if a topic that rejects publishes first makes room by removing handled messages.
    #[n(7)]
    pub removes_handled: Option<bool>,
}

/// What happens when a publish exceeds `max_bytes` or `max_messages`.
///
/// [Queues](crate::queue::Overflow) have a separate type, with the other default and the opposite numbers in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Overflow {
    /// The oldest messages are removed.
    #[default]
    #[n(0)]
    DropOldest,
    /// The publish is rejected.
    #[n(1)]
    Reject,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            max_age: Some(DEFAULT_MAX_AGE),
            max_bytes: Some(DEFAULT_MAX_BYTES),
            max_messages: None,
            max_per_key: None,
            overflow: Overflow::DropOldest,
            is_age_set: None,
            is_size_set: None,
            removes_handled: None,
        }
    }
}

impl Retention {
    /// A table has no age by default, so any age of a table was set.
    #[must_use]
    pub fn has_default_age(&self) -> bool {
        self.max_age == Some(DEFAULT_MAX_AGE) && self.is_age_set.is_none() && self.max_per_key.is_none()
    }

    #[must_use]
    pub fn has_default_size(&self) -> bool {
        self.max_bytes == Some(DEFAULT_MAX_BYTES) && self.is_size_set.is_none()
    }

    /// Returns whether a full topic removes handled messages before it rejects a publish. A table never does, because
    /// its values stay current after they were handled.
    #[must_use]
    pub fn frees_handled(&self) -> bool {
        self.overflow == Overflow::Reject && self.removes_handled.is_some() && self.max_per_key.is_none()
    }

    /// Returns whether the topic's handled messages are removed early when space runs short.
    pub(super) fn gives_way(&self) -> bool {
        *self == Self::default() || self.frees_handled()
    }

    /// Returns these settings as a feature level stores them.
    pub(super) fn stored_at(self, level: FeatureLevel) -> Self {
        if level.keeps_owed_messages() {
            return self;
        }
        Self { is_age_set: None, is_size_set: None, removes_handled: None, ..self }
    }

    /// Returns the age at which a message is retired, if no age was set.
    pub(super) fn default_age(&self, level: FeatureLevel) -> Option<Millis> {
        self.max_age.filter(|_| level.keeps_owed_messages() && self.has_default_age())
    }

    /// Returns the size beyond which messages are retired, if no size was set. A topic that rejects publishes does so
    /// at the default size too.
    pub(super) fn default_size(&self, level: FeatureLevel) -> Option<u64> {
        let is_default = self.has_default_size() && self.overflow == Overflow::DropOldest;
        self.max_bytes.filter(|_| level.keeps_owed_messages() && is_default)
    }

    /// Returns the age at which a message is removed even if it is owed.
    pub(super) fn age_limit(&self, level: FeatureLevel) -> Option<Millis> {
        self.max_age.filter(|_| self.default_age(level).is_none())
    }

    /// Returns whether a publish of this many messages and bytes would fit into an empty topic.
    pub(super) fn admits(&self, messages: usize, bytes: u64) -> bool {
        self.max_messages.is_none_or(|most| messages as u64 <= most)
            && self.max_bytes.is_none_or(|most| bytes <= most)
    }

    /// Returns whether the topic is beyond a count or size that also applies to owed messages.
    pub(super) fn is_exceeded(&self, level: FeatureLevel, log: &TopicState) -> bool {
        let superseded = log.superseded.unwrap_or_default();
        let max_bytes = self.max_bytes.filter(|_| self.default_size(level).is_none());
        self.max_messages.is_some_and(|most| log.count - superseded.count > most)
            || max_bytes.is_some_and(|most| log.bytes - superseded.bytes > most)
    }
}
