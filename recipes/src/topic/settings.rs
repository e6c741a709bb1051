//! The settings of a durable subscription, and changes to them.

use coracle_store::limits::NAME_BYTES;
use coracle_store::{Millis, Rejection as StoreRejection};
use minicbor::{Decode, Encode};

use super::subscription::{SubscriptionName, dead_letter};
use super::{Rejection, subject};
use crate::check_bounds;

/// The allowed range of a visibility timeout, in milliseconds.
pub const VISIBILITY_MS: std::ops::RangeInclusive<u64> = 1_000..=43_200_000;
/// The maximum value of `max_deliveries`.
pub const MAX_DELIVERIES: u64 = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Settings {
    #[n(0)]
    pub mode: Mode,
    /// How long a delivery may stay unacknowledged.
    #[n(1)]
    pub visibility: Millis,
    /// The number of deliveries after which a message is dead-lettered. 0 means unlimited.
    #[n(2)]
    pub max_deliveries: u64,
    /// The dead-letter topic. `None` means the default, [`dead_letter`].
    #[n(3)]
    pub dead_letter: Option<Box<str>>,
    /// If set, only messages whose key matches are delivered. Wildcards work as in subjects.
    #[n(4)]
    pub filter: Option<Box<str>>,
    /// The queue that gets the messages, instead of receivers. See [`super::forwarding`].
    #[n(5)]
    pub forward_to: Option<Box<str>>,
}

/// Whether several clients or only one receive from a subscription.
///
/// This differs from the mode of a [lock](crate::lock::Mode), which describes one claim and has the opposite numbers in
/// the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Mode {
    /// Messages are distributed among all receivers.
    #[default]
    #[n(0)]
    Shared,
    /// Only one session receives. When it ends, the next session to receive takes over.
    #[n(1)]
    Exclusive,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            mode: Mode::Shared,
            visibility: Millis(30_000),
            max_deliveries: 5,
            dead_letter: None,
            filter: None,
            forward_to: None,
        }
    }
}

impl Settings {
    /// Returns the topic that gets the dead letters of the subscription `name`.
    #[must_use]
    pub fn dead_letter_topic(&self, name: &SubscriptionName) -> String {
        self.dead_letter.as_deref().map_or_else(|| dead_letter(name), str::to_owned)
    }
}

/// A change of settings. The state machine applies it to the stored ones, so it undoes no concurrent change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SettingsChange {
    /// Whether omitted settings return to their defaults. `forward_to` never does.
    #[n(0)]
    pub resets: bool,
    #[n(1)]
    pub mode: Option<Mode>,
    #[n(2)]
    pub visibility: Option<Millis>,
    #[n(3)]
    pub max_deliveries: Option<u64>,
    #[n(4)]
    pub dead_letter: Option<Box<str>>,
    #[n(5)]
    pub filter: Option<Box<str>>,
    /// An empty name stops the forwarding.
    #[n(6)]
    pub forward_to: Option<Box<str>>,
    /// Set if an omitted `dead_letter` returns to its default. Requires feature level 13.
    #[n(7)]
    pub resets_dead_letter: Option<bool>,
    /// The same for `filter`.
    #[n(8)]
    pub resets_filter: Option<bool>,
}

impl SettingsChange {
    /// Returns the change that sets all of these settings, except for `forward_to`.
    #[must_use]
    pub fn replacing(settings: Settings) -> Self {
        Self {
            resets: true,
            mode: Some(settings.mode),
            visibility: Some(settings.visibility),
            max_deliveries: Some(settings.max_deliveries),
            dead_letter: settings.dead_letter,
            filter: settings.filter,
            ..Self::default()
        }
    }

    /// Returns the settings after this change.
    #[must_use]
    pub fn apply_to(self, mut stored: Settings) -> Settings {
        let forward_to = self.forward_to.or(stored.forward_to.take());
        let base = if self.resets { Settings::default() } else { stored };
        Settings {
            mode: self.mode.unwrap_or(base.mode),
            visibility: self.visibility.unwrap_or(base.visibility),
            max_deliveries: self.max_deliveries.unwrap_or(base.max_deliveries),
            dead_letter: self.dead_letter.or(base.dead_letter.filter(|_| self.resets_dead_letter.is_none())),
            filter: self.filter.or(base.filter.filter(|_| self.resets_filter.is_none())),
            forward_to: forward_to.filter(|queue| !queue.is_empty()),
        }
    }
}

pub(super) fn check_settings(name: &SubscriptionName, settings: &Settings) -> Result<(), StoreRejection> {
    let Settings { visibility, max_deliveries, filter, .. } = settings;
    let visible = usize::try_from(visibility.0).unwrap_or(usize::MAX);
    let ms = |bound: &u64| usize::try_from(*bound).unwrap_or(usize::MAX);
    check_bounds("visibility", visible, ms(VISIBILITY_MS.start()), ms(VISIBILITY_MS.end()))?;
    check_bounds("max_deliveries", ms(max_deliveries), 0, ms(&MAX_DELIVERIES))?;

    let dead = settings.dead_letter_topic(name);
    check_bounds("dead_letter", dead.len(), 1, NAME_BYTES)?;
    if !subject::is_topic(&dead) {
        return Err(Rejection::NoSubject(dead.into()).into());
    }

    if let Some(filter) = filter {
        check_bounds("filter", filter.len(), 1, NAME_BYTES)?;
        if !subject::is_subject(filter) {
            return Err(Rejection::NoSubject(filter.clone()).into());
        }
    }
    Ok(())
}
