//! Bugs that can be switched on, to show that the simulation finds them (docs/internals/simulation.md).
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
    /// A vote is answered before it is synced.
    VoteBeforeSync,
    /// The log goes on after a sync has failed.
    FailedSyncForgotten,
    /// A checkpoint counts as written before it is synced.
    CheckpointNotSynced,
    /// The log is purged as far as it is applied, past the checkpoint.
    PurgePastCheckpoint,
    /// A new leader does not finish a change of members that it finds between its two steps.
    ChangeLeftHalfWay,
    /// A member that has less than it acknowledged is let in, and votes.
    EmptiedMemberVotes,
    /// The newest rules are applied, whatever the level of the log.
    RuleOfAnotherLevel,
    /// The level is raised without a member that cannot be asked.
    LevelRaisedEarly,

    // Keys, watches and sessions.
    /// A read is let through by a round that began before it came.
    ReadByOldRound,
    /// A new leader serves reads at the commit index of an earlier term.
    ReadAtOldTermCommit,
    /// A snapshot leaves out what is remembered of requests, such as their idempotency keys.
    SnapshotWithoutReplies,
    /// A watch goes on behind compacted history, and tells no gap.
    SilentGap,
    /// The progress of etcd's watches is told before the events that it covers.
    ProgressBeforeEvents,
    /// A checkpoint leaves out leases, which are in no change.
    LeaseNotSaved,
    /// An expiry ends a session that the log has renewed since.
    ExpiryWithoutGeneration,
    /// A leader acknowledges renewals without proof that it still leads.
    RenewalWithoutRound,

    // Locks, elections and barriers.
    /// A grant does not wake who waits for it.
    GrantWithoutWaking,
    /// A release or a hang-up gives back what other requests of the session still want.
    ReleaseForOthers,
    /// What a caller asked for stays when it hangs up.
    GhostInLine,
    /// The grants of one entry have the same token.
    TokenGivenTwice,
    /// `If-Held` takes any token while somebody holds the lock.
    GuardTakesOldToken,
    /// A reader joins those who hold a lock, though a writer waits.
    ReaderJumpsLine,
    /// A semaphore grants as long as any permit is free, however many are asked for.
    PermitsBeyondLimit,
    /// A double barrier goes on counting who has left its line.
    BarrierCountsWithdrawn,

    // Queues and topics.
    /// The receipt of an earlier delivery settles the current one.
    OldReceiptSettles,
    /// What was assigned to a receiver that gives up is never delivered.
    LeaverLosesMessage,
    /// What is handed to a caller that has gone is not given back.
    GoneCallerKeepsMessage,
    /// A message is given back for a caller that has gone, although its retry got it.
    GivenBackDespiteRetry,
    /// A message that comes back lets the next of its group go first.
    GroupOvertakes,
    /// An item that has withdrawn still counts for the size of its generation.
    WithdrawnItemCounts,
    /// Only the first loss of a topic is news to those who follow it.
    TrimWithoutGap,
    /// Log time follows the leader's wall clock alone.
    LeaderClockAlone,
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
