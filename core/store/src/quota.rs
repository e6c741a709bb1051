//! Enforces the storage quota and the byte limits of roles (`docs/internals/design/message-retention.md`).
//!
//! An operation asks for space before it writes. If that space is lacking, the entry still runs to its end, where it is
//! judged by its net growth: another operation may have freed space, or the reserve beyond the quota may cover it.

use minicbor::{Decode, Encode};

use crate::command::Principal;
use crate::command::reply::Rejection;
use crate::ids::ResourceType;
use crate::limits::{SMALL_WRITE_BYTES, allowance_bytes, reserve_bytes};
use crate::store::{State, Store};
use crate::testing::injected_bug::InjectedBug;
use crate::txn::Txn;
use crate::view::View;

/// What space is needed for. A later purpose may fill more of the reserve, so that no earlier one can exhaust it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Send,
    /// Messages for a queue or topic that holds little. They have an allowance, which is not part of the reserve.
    ShortSend,
    /// New queues, topics and subscriptions, and messages that do not build a backlog.
    Messaging,
    Keys,
    /// The state of recipes that stays until it is deleted, such as counters and settings.
    Coordination,
    /// etcd's leases and their small keys, which may be locks, but also any other data.
    Lease,
    /// What a live client holds or waits for, such as a lock, a candidacy or a registration.
    Claim,
    /// What it takes to shrink a backlog: a session, a receiver's position, or the settings of a queue.
    Drain,
}

impl Purpose {
    /// Returns the number of bytes up to which this purpose may fill a reserve.
    fn share(self, reserve: u64) -> u64 {
        let quarter = reserve / 4;
        match self {
            Self::Send | Self::ShortSend => 0,
            Self::Messaging => quarter,
            Self::Keys => 2 * quarter,
            Self::Coordination | Self::Lease => 3 * quarter,
            Self::Claim => 3 * quarter + quarter / 2,
            Self::Drain => 4 * quarter,
        }
    }
}

/// Returns by how many bytes the draining of a backlog may exceed a quota.
fn max_excess(quota: u64) -> u64 {
    quota.saturating_add(reserve_bytes(quota))
}

/// The space that one entry has asked for and not found.
#[derive(Default)]
pub(crate) struct Shortage {
    /// The lowest purpose for which the quota lacked space.
    purpose: Option<Purpose>,
    is_role_full: bool,
    has_acknowledged: bool,
    /// The bytes that the entry has taken from the allowance without asking for them.
    from_allowance: u64,
}

/// The bytes beyond the quota that count against its reserve.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ReserveUse {
    /// [`Purpose::Messaging`] has the allowance and a quarter of its own, to which every removed message returns its bytes.
    #[n(0)]
    messaging: u64,
    #[n(1)]
    others: u64,
}

/// The live bytes at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub total: u64,
    messages: u64,
}

impl Usage {
    fn others(self) -> u64 {
        self.total - self.messages
    }
}

impl Txn<'_> {
    /// Asks for space. Recipes call it before they add a claim or an item, never before a release. `bytes` is the total
    /// growth, including [`crate::limits::KEY_OVERHEAD`] per new key.
    ///
    /// # Errors
    /// Below feature level 9, the quota or a role's byte limit lacks that space. From level 9, the store rejects the
    /// entry at its end.
    pub fn check_quota(&mut self, purpose: Purpose, bytes: usize) -> Result<(), Rejection> {
        if bytes == 0 {
            return Ok(());
        }
        self.ask(purpose, bytes, 0)?;
        self.check_role_limit(bytes)
    }

    /// Like [`Self::check_quota`], for new messages. `size` returns the bytes of their queue or topic, including them.
    /// If that is at most half of the unused allowance, they can use it, so each further backlog leaves two thirds.
    /// The backlog that has filled the quota never can, even if the quota is smaller than the allowance.
    ///
    /// # Errors
    /// As [`Self::check_quota`].
    pub fn check_send_quota(
        &mut self,
        bytes: usize,
        size: impl FnOnce(View<'_>) -> u64,
    ) -> Result<(), Rejection> {
        let State { keys, settings, .. } = &*self.state;
        let lacks_space = keys.live_bytes.saturating_add(bytes as u64) > settings.quota_bytes;

        let is_short = lacks_space && self.fits_allowance(size);
        self.check_quota(if is_short { Purpose::ShortSend } else { Purpose::Send }, bytes)
    }

    /// Returns whether a queue or topic of this `size` is short enough for the allowance.
    pub fn fits_allowance(&self, size: impl FnOnce(View<'_>) -> u64) -> bool {
        let most = self.state.largest_short_backlog(self.shortage.from_allowance);
        most > 0 && size(self.view()) <= most
    }

    /// Charges new messages to the allowance in an entry that cannot be rejected. Their removal returns the bytes.
    pub fn take_from_allowance(&mut self, bytes: u64) {
        self.shortage.from_allowance += bytes;
    }

    /// Like [`Self::check_quota`] for [`Purpose::Drain`], but ignores the byte limits of roles.
    ///
    /// # Errors
    /// As [`Self::check_quota`].
    pub fn check_drain_quota(&mut self, bytes: usize) -> Result<(), Rejection> {
        let quota = self.state.settings.quota_bytes;
        self.ask(Purpose::Drain, bytes, if self.level().drain_reserve() { reserve_bytes(quota) } else { 0 })
    }

    /// Like [`Self::check_quota`], but for the byte limits of roles alone.
    ///
    /// # Errors
    /// As [`Self::check_quota`].
    pub fn check_role_limit(&mut self, bytes: usize) -> Result<(), Rejection> {
        let result = self.state.policy.check_byte_limit(self.principal, bytes as u64);
        self.shortage.is_role_full |= result.is_err();
        if self.level().quota_by_net_growth() { Ok(()) } else { Ok(result?) }
    }

    /// Returns whether there is space for optional data, without the reserve.
    #[must_use]
    pub fn has_space_for(&self, bytes: usize) -> bool {
        let State { keys, settings, policy, .. } = &*self.state;
        keys.live_bytes.saturating_add(bytes as u64) <= settings.quota_bytes
            && policy.check_byte_limit(self.principal, bytes as u64).is_ok()
    }

    /// Returns whether the quota is full, but would not be without these [types](crate::Program::message_types).
    #[must_use]
    pub fn is_full_of(&self, message_types: &[ResourceType]) -> bool {
        let usage = self.state.usage(message_types);
        let quota = self.state.settings.quota_bytes;
        usage.others() < quota && quota <= usage.total
    }

    /// Records that this entry acknowledges a message. What it sends is then a job's result, which may use the reserve.
    pub fn mark_acknowledged(&mut self) {
        self.shortage.has_acknowledged = true;
    }

    /// Checks an entry that has recorded versions and had `before` live bytes. A put asks only for its own growth, but
    /// its previous value now stays as a version.
    pub(crate) fn check_versions(&mut self, before: u64) -> Result<(), Rejection> {
        if self.state.keys.live_bytes <= before {
            return Ok(());
        }
        self.ask(Purpose::Keys, 0, 0).map_err(|_| self.quota_exceeded(before))?;
        self.check_role_limit(0)
    }

    fn ask(&mut self, purpose: Purpose, bytes: usize, allowance: u64) -> Result<(), Rejection> {
        let live = self.state.keys.live_bytes;
        let quota = self.state.settings.quota_bytes;
        if live.saturating_add(bytes as u64) <= quota.saturating_add(allowance) {
            return Ok(());
        }
        if !self.level().quota_by_net_growth() {
            return Err(self.quota_exceeded(live));
        }
        self.shortage.purpose = Some(self.shortage.purpose.map_or(purpose, |other| other.min(purpose)));
        Ok(())
    }

    /// Judges the finished entry. Returns the value that [`State::reserve_used`] has if it commits.
    pub(crate) fn settle_quota(&self, before: Usage, after: Usage) -> Result<ReserveUse, Rejection> {
        if !self.level().quota_by_net_growth() {
            return Ok(ReserveUse::default());
        }
        if self.shortage.is_role_full {
            self.state.policy.check_growth(self.principal, self.events())?;
        }

        let quota = self.state.settings.quota_bytes;
        let excess = after.total.saturating_sub(quota);
        let growth = after.total.saturating_sub(before.total);

        let lowest = if self.shortage.has_acknowledged { Purpose::Messaging } else { Purpose::Send };
        let purpose = self.shortage.purpose.map(|purpose| purpose.max(lowest));
        // Deliveries and dead letters enlarge a backlog without asking, and that must not use up the reserve.
        let is_messaging = purpose.is_some_and(|purpose| purpose <= Purpose::Messaging);
        // Nor must the versions that deletions and expiries record.
        let is_unasked = purpose.is_none() && self.level().reserves_for_claims();

        let ReserveUse { messaging, others } = self.state.reserve_used;
        let moved = |used: u64, from: u64, to: u64, most: u64| {
            (used + to).saturating_sub(from).min(used + most).min(excess)
        };
        let used = ReserveUse {
            messaging: moved(
                messaging,
                before.messages,
                after.messages,
                if is_messaging { growth } else { self.shortage.from_allowance },
            ),
            others: moved(others, before.others(), after.others(), if is_unasked { 0 } else { growth }),
        };

        let covers = |purpose, used| self.state.reserve_covers(purpose, used, after.others());
        // What else grows with a message is a job's result, or the state of a schedule.
        let beside = if self.shortage.has_acknowledged { Purpose::Keys } else { Purpose::Coordination };
        let is_accepted = match purpose {
            None => true,
            Some(_) if excess == 0 => true,
            // A job that sends itself again could otherwise keep the bytes of each of its deliveries, without a bound.
            Some(_) if is_messaging && excess > max_excess(quota).saturating_add(self.state.allowance()) => {
                false
            }
            Some(_) if growth == 0 => !InjectedBug::ShrinkingWriteRejected.is_on(),
            Some(Purpose::Keys) if growth > SMALL_WRITE_BYTES => false,
            Some(Purpose::Send) => false,
            Some(purpose @ (Purpose::ShortSend | Purpose::Messaging)) => {
                covers(purpose, used.messaging) && (used.others <= others || covers(beside, used.others))
            }
            Some(purpose) => covers(purpose, used.others),
        };

        if is_accepted { Ok(used) } else { Err(self.quota_exceeded(before.total)) }
    }

    fn quota_exceeded(&self, used: u64) -> Rejection {
        Rejection::QuotaExceeded { used, quota: self.state.settings.quota_bytes }
    }
}

impl State {
    pub(crate) fn usage(&self, message_types: &[ResourceType]) -> Usage {
        let messages: u64 = message_types.iter().map(|it| self.keys.bytes_of(*it)).sum();
        Usage { total: self.keys.live_bytes, messages }
    }

    fn allowance(&self) -> u64 {
        if self.level.allows_short_sends() { allowance_bytes(self.settings.quota_bytes) } else { 0 }
    }

    /// Returns the size up to which a queue or topic can use the allowance, once `taken` more bytes of it are used.
    fn largest_short_backlog(&self, taken: u64) -> u64 {
        let unused = self.allowance().saturating_sub(self.reserve_used.messaging + taken);
        unused.min(self.settings.quota_bytes) / 2
    }

    /// For stored data, the reserve only makes up for a backlog, so all that data must fit into the quota itself.
    fn reserve_covers(&self, purpose: Purpose, used: u64, without_messages: u64) -> bool {
        let quota = self.settings.quota_bytes;
        let share = |purpose: Purpose| purpose.share(reserve_bytes(quota));
        let (share, most) = match purpose {
            Purpose::Lease | Purpose::Claim | Purpose::Drain if self.level.reserves_for_claims() => {
                (share(purpose), u64::MAX)
            }
            Purpose::Lease | Purpose::Claim => (share(Purpose::Coordination), quota),
            Purpose::Drain => (share(purpose), quota.saturating_add(share(purpose))),
            Purpose::ShortSend | Purpose::Messaging => (self.allowance() + share(purpose), quota),
            Purpose::Send | Purpose::Keys | Purpose::Coordination => (share(purpose), quota),
        };
        used <= share && without_messages <= most && !InjectedBug::BacklogStopsCoordination.is_on()
    }
}

impl View<'_> {
    /// Returns the size of the quota, without its reserve.
    #[must_use]
    pub fn quota_bytes(self) -> u64 {
        self.state.settings.quota_bytes
    }

    /// Returns the bytes that count against the quota.
    #[must_use]
    pub fn live_bytes(self) -> u64 {
        self.state.keys.live_bytes
    }

    /// Returns whether the quota has any space left, without its reserve.
    #[must_use]
    pub fn is_below_quota(self) -> bool {
        self.state.keys.live_bytes < self.state.settings.quota_bytes
    }

    /// Like [`Txn::fits_allowance`], between entries.
    #[must_use]
    pub fn fits_allowance(self, size: u64) -> bool {
        size <= self.state.largest_short_backlog(0)
    }

    /// Returns whether the state exceeds the quota and its allowance by less than the share of [`Purpose::Messaging`].
    #[must_use]
    pub fn has_reserve_for_messaging(self) -> bool {
        self.excess() < Purpose::Messaging.share(reserve_bytes(self.quota_bytes()))
    }

    /// Returns whether it exceeds them by less than this percentage of what the draining of a backlog may add.
    #[must_use]
    pub fn has_excess_below(self, percent: u64) -> bool {
        self.excess() < max_excess(self.quota_bytes()) / 100 * percent
    }

    fn excess(self) -> u64 {
        self.state.keys.live_bytes.saturating_sub(self.quota_bytes()).saturating_sub(self.state.allowance())
    }

    /// Returns whether one of a principal's roles has used up its byte limit.
    #[must_use]
    pub fn is_at_byte_limit(self, principal: &Principal) -> bool {
        self.state.policy.check_byte_limit(principal, 1).is_err()
    }
}

impl Store {
    /// Returns whether the quota is used up, or still has no space for the last write that it rejected.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.live_bytes().saturating_add(self.state.rejected_bytes.max(1)) > self.state.settings.quota_bytes
    }

    /// Returns whether messages are what fills the quota, and the reserve still has space for small writes of keys.
    #[must_use]
    pub fn has_reserve(&self) -> bool {
        let state = &self.state;
        let bytes = self.state.rejected_bytes.max(1);
        let others = state.usage(self.program.message_types()).others();
        state.level.quota_by_net_growth()
            && state.reserve_covers(
                Purpose::Keys,
                state.reserve_used.others + SMALL_WRITE_BYTES,
                others + bytes,
            )
    }
}
