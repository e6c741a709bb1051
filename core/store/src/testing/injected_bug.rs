//! Defines bugs that can be injected to prove that the simulator detects them (docs/internals/simulation.md).
//!
//! The switch exists only with the `injected-bugs` feature, and only the simulator uses it. Without the feature,
//! [`InjectedBug::is_on`] is always false and the code behind it is compiled out.

macro_rules! injected_bugs {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A bug that the simulator can inject. Its command line shows the names of the variants.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum InjectedBug {
            $($(#[$doc])+ $name,)+
        }

        impl InjectedBug {
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

injected_bugs! {
    // Log, disk and membership.
    /// An entry is acknowledged before it is synced.
    AckBeforeSync,
    /// A vote is sent before it is synced.
    VoteBeforeSync,
    /// The log keeps accepting writes after a failed sync.
    FailedSyncForgotten,
    /// A checkpoint counts as written before it is synced.
    CheckpointNotSynced,
    /// The log is purged up to the applied index, past the checkpoint.
    PurgePastCheckpoint,
    /// A new leader does not finish a membership change that is between its two steps.
    ChangeLeftHalfWay,
    /// A member that has lost entries it acknowledged is admitted and votes.
    EmptiedMemberVotes,
    /// A node bootstraps although an initial member has not responded.
    SilentMemberCountsAsEmpty,
    /// An initial member that has lost its disk is mistaken for one that starts late.
    LostDiskBootstrapsLate,
    /// An empty node replaces a member without having asked to.
    ReplacedWithoutOption,
    /// One follower's evidence that the leader has exited starts an election.
    OneWitnessElects,
    /// A leader counts as exited once its connections have closed, although it still accepts new ones.
    ClosedConnectionElects,
    /// A node forgets at a restart that its data directory was rejected.
    RejectionForgotten,
    /// A leader stays although a majority cannot call it.
    UncallableLeaderStays,
    /// A leader stays although it cannot commit.
    StalledLeaderStays,
    /// A leader resigns although the other voters are just as slow.
    SlowLeaderResigns,
    /// A node serves although it applies nothing.
    StuckNodeServes,
    /// An election times out while the votes are being synced.
    ElectionIgnoresDisks,
    /// A node follows a leader whose log contradicts its own committed entries.
    ForkedLogIgnored,
    /// The newest rules are applied regardless of the feature level.
    RuleOfAnotherLevel,
    /// The feature level is raised although a member is unreachable.
    LevelRaisedEarly,

    // The history archive.
    /// A checkpoint is written before the archive is synced.
    ArchiveNotSynced,
    /// A block that fails its checksum is read as if it had no changes.
    DamagedBlockAccepted,
    /// A segment is deleted although only some of its changes are compacted.
    ArchiveDeletedEarly,
    /// Revisions that the archive lacks are read as if they had no events.
    HoleReadAsEmpty,
    /// The renewal of an instance that is gone fails if the node lacks the history that shows why.
    RenewalNeedsHistory,

    // Keys, watches and sessions.
    /// A read is confirmed by a leadership check that started before the read arrived.
    ReadByOldRound,
    /// A new leader serves reads at the commit index of an earlier term.
    ReadAtOldTermCommit,
    /// A snapshot omits the state kept about requests, such as their idempotency keys.
    SnapshotWithoutReplies,
    /// A watch resumes after compacted history without reporting a gap.
    SilentGap,
    /// A read at an archived revision does not undo the changes in the archive.
    PastReadSkipsArchive,
    /// The deletion of a versioned key is not recorded as a version.
    DeletionNotVersioned,
    /// An etcd watch reports progress before the events that the progress covers.
    ProgressBeforeEvents,
    /// A checkpoint omits leases, which are not part of any change.
    LeaseNotSaved,
    /// An expiry ends a session that the log has renewed since.
    ExpiryWithoutGeneration,
    /// A leader acknowledges renewals without proof that it still leads.
    RenewalWithoutRound,
    /// The time without a quorum counts against sessions.
    OutageCountsAgainstSessions,
    /// Every outage and every new leader grants each session its full TTL.
    FlappingRenewsSessions,
    /// A leader acknowledges the renewal of a session whose countdown is in the log, and does not log the renewal.
    CountdownIgnoresRenewal,

    // Locks, elections and barriers.
    /// A grant does not wake its waiter.
    GrantWithoutWaking,
    /// A release or disconnect frees a resource that other requests of the session still want.
    ReleaseForOthers,
    /// A claim stays after its caller has disconnected.
    GhostInLine,
    /// The grants of one entry have the same token.
    TokenGivenTwice,
    /// `If-Held` accepts any fencing token as long as the lock is held.
    GuardTakesOldToken,
    /// A reader joins the holders of a lock although a writer is waiting.
    ReaderJumpsLine,
    /// A semaphore grants a request if any permit is free, regardless of how many it needs.
    PermitsBeyondLimit,
    /// A double barrier still counts a party that has withdrawn.
    BarrierCountsWithdrawn,

    // Queues and topics.
    /// The receipt of an earlier delivery settles the current one.
    OldReceiptSettles,
    /// A message that was assigned to a receiver that gives up is never delivered.
    LeaverLosesMessage,
    /// A message that was assigned to a disconnected caller is not requeued.
    GoneCallerKeepsMessage,
    /// A message is requeued for a disconnected caller, although the caller's retry received it.
    GivenBackDespiteRetry,
    /// A requeued message is overtaken by the next message of its group.
    GroupOvertakes,
    /// An item that has withdrawn still counts for the size of its generation.
    WithdrawnItemCounts,
    /// Only the first loss of messages in a topic is reported to its readers.
    TrimWithoutGap,
    /// Log time follows the leader's wall clock alone.
    LeaderClockAlone,

    // Flow control, rate limits and schedules.
    /// A group of a fair queue does not go to the back after its turn.
    GroupKeepsTurn,
    /// A queue has one more message in flight than `max_in_flight` allows.
    InFlightBeyondLimit,
    /// A take that has to wait does not reserve its tokens.
    WaitingTakeIsFree,
    /// A due time that cannot fire is dropped instead of being tried again.
    BlockedTimeDropped,

    // Progress.
    /// Nothing can use the reserve while messages fill the quota.
    BacklogStopsCoordination,
    /// A full quota rejects a transaction that frees more than it writes.
    ShrinkingWriteRejected,
    /// A request that loses its private session during a wait gets a permanent error.
    UnnamedSessionEndsCaller,
    /// Calendar time does not follow clocks that are set back.
    ClocksOnlyGoForward,
    /// A due time fires again after the clocks were set back.
    FiredTimesForgotten,

    // Where two features meet. The message matrix detects these.
    /// A batch or broadcast ends at 1,000 items or 1 MiB.
    GenerationTruncated,
    /// A retried receive from a subscription omits the messages that are gone, and reports no gap.
    RetryOmitsRemoved,
    /// A seek wakes only the receivers of a subscription with a filter.
    SeekWithoutWaking,
    /// A kept position whose receiver does not return stays until the queue evicts all receivers of its node.
    KeptPositionUnwatched,
}

impl InjectedBug {
    /// Returns whether this bug is injected on the current thread.
    #[inline]
    #[must_use]
    pub fn is_on(self) -> bool {
        switch::on() == Some(self)
    }
}

#[cfg(feature = "injected-bugs")]
pub use switch::switch_on;

#[cfg(feature = "injected-bugs")]
mod switch {
    #![allow(clippy::disallowed_types, reason = "it is the same for all nodes of a simulation")]

    use std::cell::Cell;

    use super::InjectedBug;

    thread_local! {
        static ON: Cell<Option<InjectedBug>> = const { Cell::new(None) };
    }

    /// Injects `bug` on the current thread from now on, or no bug for `None`.
    pub fn switch_on(bug: Option<InjectedBug>) {
        ON.set(bug);
    }

    pub(super) fn on() -> Option<InjectedBug> {
        ON.get()
    }
}

#[cfg(not(feature = "injected-bugs"))]
mod switch {
    #[inline]
    pub(super) fn on() -> Option<super::InjectedBug> {
        None
    }
}
