//! Decides which instances of a service are in rotation. Picks, DNS, and lists and watches with `healthy=true` share this.
//!
//! An instance with weight 0 is listed, but gets no traffic. So it does not keep the others from falling back.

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
pub struct RotationCounts {
    /// Without the instances of weight 0.
    by_class: [usize; 3],
    healthy: usize,
}

impl RotationCounts {
    pub fn add(&mut self, class: Option<Rotation>, weight: u16) {
        if let Some(class) = class {
            self.by_class[class as usize] += usize::from(weight > 0);
            self.healthy += usize::from(class == Rotation::Healthy);
        }
    }

    pub fn remove(&mut self, class: Option<Rotation>, weight: u16) {
        if let Some(class) = class {
            self.by_class[class as usize] -= usize::from(weight > 0);
            self.healthy -= usize::from(class == Rotation::Healthy);
        }
    }

    #[must_use]
    pub fn healthy(&self) -> usize {
        self.healthy
    }

    /// Returns which of the counted instances are in rotation.
    #[must_use]
    pub fn rotation(&self, settings: &Settings) -> Rotation {
        let [healthy, ejected, down] = self.by_class;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instance_without_weight_does_not_prevent_a_fallback() {
        let mut counts = RotationCounts::default();
        counts.add(Some(Rotation::Healthy), 0);
        counts.add(Some(Rotation::Up), 1);

        assert_eq!(counts.rotation(&Settings::default()), Rotation::Up);
        assert_eq!(counts.healthy(), 1);
    }
}
