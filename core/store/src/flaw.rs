//! Bugs that can be switched on, to show that the simulation finds them (docs/SIMULATION.md).
//!
//! Only the feature `flaws` has the switch, and only the simulation calls it. Without the feature [`Flaw::is_on`] is
//! constant, and what it guards is not in the program.

macro_rules! flaws {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// One such bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Flaw {
            $($(#[$doc])+ $name,)+
        }

        impl Flaw {
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

flaws! {
    // The log, the disk and the members.
    /// An entry is acknowledged before it is synced.
    AckBeforeSync,

    // Keys, watches and sessions.

    // Locks, elections and barriers.

    // Queues and topics.
}

impl Flaw {
    /// Whether this thread has this bug.
    #[inline]
    #[must_use]
    pub fn is_on(self) -> bool {
        switch::on() == Some(self)
    }
}

#[cfg(feature = "flaws")]
pub use switch::switch_on;

#[cfg(feature = "flaws")]
mod switch {
    #![allow(clippy::disallowed_types, reason = "it is the same for all nodes of a simulation")]

    use std::cell::Cell;

    use super::Flaw;

    thread_local! {
        static ON: Cell<Option<Flaw>> = const { Cell::new(None) };
    }

    /// From now on this thread has that bug, or none.
    pub fn switch_on(flaw: Option<Flaw>) {
        ON.set(flaw);
    }

    pub(super) fn on() -> Option<Flaw> {
        ON.get()
    }
}

#[cfg(not(feature = "flaws"))]
mod switch {
    #[inline]
    pub(super) fn on() -> Option<super::Flaw> {
        None
    }
}
