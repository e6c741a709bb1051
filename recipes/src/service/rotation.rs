//! Decides which instances of a service are in rotation. Picks, DNS, and lists and watches with `healthy=true` share this.
//!
//! An instance with weight 0 counts here like any other. It is listed, but gets no traffic.

use super::{Instance, SCALE, Settings};

/// A class of instances. Each includes the ones before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rotation {
    #[default]
    Healthy,
    /// Includes ejected instances, which are better than none.
    Up,
    /// All instances that are not draining, in maintenance or unverified.
    ExpectedUp,
}

impl Rotation {
    /// Returns the first class that includes the instance, or `None` if it is never in rotation.
    #[must_use]
    pub fn of(instance: &Instance) -> Option<Self> {
        if instance.is_healthy() {
            Some(Self::Healthy)
        } else if instance.is_up() {
            Some(Self::Up)
        } else {
            instance.is_expected_up().then_some(Self::ExpectedUp)
        }
    }

    /// Returns whether this includes an instance, given its class from [`Self::of`].
    #[must_use]
    pub fn includes(self, class: Option<Self>) -> bool {
        class.is_some_and(|class| class <= self)
    }

    /// Returns whether callers also get unhealthy instances.
    #[must_use]
    pub fn is_degraded(self) -> bool {
        self != Self::Healthy
    }
}

/// Counts instances by their [first class](Rotation::of).
#[derive(Debug, Clone, Copy, Default)]
pub struct RotationCounts([usize; 3]);

impl RotationCounts {
    pub fn add(&mut self, class: Option<Rotation>) {
        if let Some(class) = class {
            self.0[class as usize] += 1;
        }
    }

    pub fn remove(&mut self, class: Option<Rotation>) {
        if let Some(class) = class {
            self.0[class as usize] -= 1;
        }
    }

    #[must_use]
    pub fn healthy(&self) -> usize {
        self.0[Rotation::Healthy as usize]
    }

    /// Returns which of the counted instances are in rotation.
    #[must_use]
    pub fn rotation(&self, settings: &Settings) -> Rotation {
        let [healthy, ejected, down] = self.0;
        let expected_up = healthy + ejected + down;

        if healthy * usize::from(SCALE) < expected_up * usize::from(settings.protect) {
            Rotation::ExpectedUp
        } else if healthy == 0 && ejected > 0 {
            Rotation::Up
        } else {
            Rotation::Healthy
        }
    }
}
