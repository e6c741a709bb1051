//! Decides whether the leader accepts a write (`docs/internals/design/replication.md`).
//!
//! This is the only place where a slow disk holds back a leader's clients. Once an entry is committed, reads and renewals
//! wait until it is applied, so applying must not wait for anything.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use coracle_store::etcd::{EtcdCommand, EtcdOp};
use coracle_store::{Action, Command, Operation};

use crate::errors::Unavailable;
use crate::state::inner::NodeInner;
use crate::state::pending_writes::SizeClass;

/// Bytes by which new sessions may grow the state on a full disk. Far less than the space reserved for a checkpoint.
const SESSIONS_ON_FULL_DISK: u64 = 256 << 10;
/// A larger command has no priority, whatever it does.
const MAX_URGENT_BYTES: usize = 64 << 10;

/// The order in which an overloaded leader rejects commands. Each priority has room beyond the limits of the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Large,
    Medium,
    Small,
    /// It opens or updates a session, or claims something with one.
    Claim,
    /// It only frees resources.
    Drain,
}

impl Priority {
    fn by_size(command: &Bytes) -> Self {
        match SizeClass::of(command.len() as u64) {
            Some(SizeClass::Large) => Self::Large,
            Some(SizeClass::Medium) => Self::Medium,
            None => Self::Small,
        }
    }

    /// The number of pending proposals at which a command is rejected.
    fn max_count(self) -> u64 {
        match self {
            Self::Large | Self::Medium | Self::Small => 4096,
            Self::Claim => 5120,
            Self::Drain => 6144,
        }
    }

    /// Raises a limit in bytes by a fifth for each step of priority.
    fn raise(self, limit: u64) -> u64 {
        limit.saturating_add(limit / 5 * self as u64)
    }
}

impl NodeInner {
    pub(super) fn admit_command(&self, command: &Bytes) -> Result<(), Unavailable> {
        self.check_running()?;
        if !self.is_full() {
            self.live_when_full.store(0, Ordering::Relaxed);
        } else if !self.drains(command) && !self.is_session_within_allowance(command) {
            return Err(Unavailable::Full);
        }

        // A command is decoded only if its size does not admit it.
        let has_room = self.has_room_for(command, Priority::by_size(command))
            || self.urgent_priority(command).is_some_and(|priority| self.has_room_for(command, priority));
        if has_room && !self.availability.cannot_commit() { Ok(()) } else { Err(Unavailable::Overloaded) }
    }

    /// Whether a rejection of this command is probably due to a disk's pace. Its proposer then tries again for a while, so
    /// that a burst of writes is slowed down instead of failing.
    pub(super) fn is_paced(&self, command: &Bytes) -> bool {
        Priority::by_size(command) < Priority::Small || self.shared.archive.has_backlog()
    }

    /// The size that a command counts with. One command never takes all room, however large it is.
    pub(super) fn pending_size(&self, command: &Bytes) -> u64 {
        (command.len() as u64).min(self.max_pending_bytes / 2)
    }

    fn has_room_for(&self, command: &Bytes, priority: Priority) -> bool {
        let max_bytes = priority.raise(self.max_pending_bytes);
        let bytes = self.pending.bytes() + self.pending_size(command);
        if self.pending.count() >= priority.max_count() || bytes > max_bytes {
            return false;
        }

        let backlog = self.shared.archive.backlog_bytes();
        let max_backlog = self.shared.archive.max_backlog_bytes();
        // Entries commit without the leader's own disk, and stay in memory until it has written them.
        let keeps_pace = |class| {
            !self.pending.is_window_full(class)
                && self.wal.queued_bytes() < max_bytes
                && backlog <= priority.raise(max_backlog)
        };
        match priority {
            Priority::Large => keeps_pace(SizeClass::Large),
            Priority::Medium => keeps_pace(SizeClass::Medium),
            // The large commands that are already pending can add half of the limit.
            Priority::Small => backlog <= max_backlog / 4 * 7,
            Priority::Claim | Priority::Drain => true,
        }
    }

    fn urgent_priority(&self, command: &Bytes) -> Option<Priority> {
        if command.len() > MAX_URGENT_BYTES {
            return None;
        }

        let action = Command::decode(command).ok()?.action;
        if self.shared.read().store.drains(&action) {
            return Some(Priority::Drain);
        }
        is_claim(&action).then_some(Priority::Claim)
    }

    /// A worker needs a session to drain a queue. So a full disk admits sessions until the state has grown by a little.
    fn is_session_within_allowance(&self, command: &Bytes) -> bool {
        let Ok(command) = Command::decode(command) else { return false };
        let action = match command.action {
            Action::WithCredential(_, action) => *action,
            action => action,
        };
        let live = self.shared.read().store.live_bytes().max(1);
        let before = self.live_when_full.compare_exchange(0, live, Ordering::Relaxed, Ordering::Relaxed);
        matches!(action, Action::One(Operation::OpenSession(_) | Operation::UpdateSession(_)))
            && live < before.err().unwrap_or(live) + SESSIONS_ON_FULL_DISK
    }

    /// Returns whether this command only frees resources.
    fn drains(&self, command: &Bytes) -> bool {
        Command::decode(command).is_ok_and(|command| self.shared.read().store.drains(&command.action))
    }
}

fn is_claim(action: &Action) -> bool {
    match action.unwrapped() {
        Action::Claim(_)
        | Action::One(Operation::OpenSession(_) | Operation::UpdateSession(_))
        | Action::Etcd(EtcdCommand::Grant(..)) => true,
        // The lock of etcd's clients is an empty key with a lease.
        Action::Etcd(EtcdCommand::Transact(transaction)) => !transaction.any_op(&|step| match step {
            EtcdOp::Put(put) => {
                put.lease.is_none() || put.value.as_ref().is_none_or(|it| !it.as_bytes().is_empty())
            }
            _ => false,
        }),
        _ => false,
    }
}
