//! The leader's table of session deadlines. It uses the monotonic clock and exists only in memory.
//!
//! Only time in which the leader is confirmed to accept renewals counts. After an outage, each session gets its full
//! TTL, but only once between two renewals. Further outages pause its TTL, so that it still runs out while a fault flaps.
//! A short pause of the leader's process is no outage, because renewals wait for it in their connections.
//!
//! A renewal only moves a deadline. An expiry is proposed to the log,
//! and until that entry is decided the session is *expiring*. Renewals wait for that decision, so that none is
//! acknowledged for a session that an entry already in the log will end. (etcd#15247 shows what happens otherwise.)
//!
//! A session that has not been renewed for two thirds of its TTL is *suspect*. That is also written to the log, and so
//! is the renewal that clears it. Private sessions never become suspect, because they may not be meant to be renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coracle_store::command::Expiry;
use coracle_store::{InjectedBug, Millis, Session, SessionId};
use tokio::time::Instant;

use crate::timing::{Timing, millis};

/// How soon a session is proposed as suspect again, if the previous entry has not been applied.
const SUSPECT_RETRY: Duration = Duration::from_secs(1);
/// The time between two confirmations while the cluster works.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(250);
/// A longer time between two confirmations was an outage.
const MAX_CONFIRMATION_GAP: Duration = Duration::from_millis(750);
/// After an outage of this length, clients have been rejected and need time to return.
const LONG_OUTAGE: Duration = Duration::from_secs(2);
/// A pause leaves a session at least this much running time, in which a renewal that has waited for it arrives.
const TIME_AFTER_PAUSE: Duration = Duration::from_millis(500);

/// The deadlines of all live sessions.
pub struct SessionDeadlines {
    /// The term in which this node leads.
    pub term: u64,
    timing: Timing,
    /// The last moment at which this leader is known to have accepted renewals.
    confirmed: Instant,
    /// For how long it had accepted them by then.
    elapsed: Duration,
    /// For how long this process has been paused since the last confirmation, and when that ended.
    pause: Option<(Duration, Instant)>,
    /// When it took over, or its last long outage ended.
    resumed: Instant,
    sessions: BTreeMap<SessionId, SessionDeadline>,
    /// When to check each session next. A renewal does not update it: a stale entry is rescheduled when it comes due.
    queue: BTreeSet<(Instant, SessionId)>,
    /// Sessions that are suspect according to the log, but have been renewed since.
    renewed: BTreeSet<SessionId>,
    /// Sessions that the log counts down, or soon may, with the value of `elapsed` at which they run out.
    listed: BTreeMap<SessionId, Duration>,
    /// The listed sessions whose renewal waits to be logged.
    renewals_to_log: BTreeSet<SessionId>,
}

#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct SessionDeadline {
    at: Instant,
    ttl: Duration,
    generation: u64,
    queued: Instant,
    expiring: bool,
    private: bool,
    /// Whether the log records the session as suspect.
    suspect: bool,
    /// Whether the session has got its full TTL from an outage or a new leader since its last renewal.
    is_extended: bool,
}

impl SessionDeadline {
    /// Returns when the session becomes suspect or expires if it is not renewed.
    /// After an outage that ended at `resumed`, its client gets half a TTL to return before it becomes suspect.
    fn next_check(&self, resumed: Instant) -> Instant {
        if self.private || self.suspect {
            self.at
        } else {
            self.suspect_at().max(resumed + self.ttl / 2).min(self.at)
        }
    }

    /// Returns the moment at which two thirds of the TTL have passed.
    fn suspect_at(&self) -> Instant {
        self.at.checked_sub(self.ttl / 3).unwrap_or(self.at)
    }
}

/// The result of renewing a session in the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalOutcome {
    /// The session is valid for this TTL from the renewal's arrival.
    Renewed(Duration),
    /// An expiry is in the log, or the renewal must be logged first. Retry once that entry is decided.
    Pending,
    /// The session is not in the table.
    Unknown,
}

/// The session changes that must be proposed to the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DueSessions {
    /// Sessions whose TTL has run out.
    pub expired: Vec<Expiry>,
    /// Sessions that have used two thirds of their TTL.
    pub suspect: Vec<Expiry>,
    /// Suspect sessions that have been renewed.
    pub renewed: Vec<SessionId>,
}

impl SessionDeadlines {
    pub fn new(term: u64, timing: Timing, now: Instant) -> Self {
        Self {
            term,
            timing,
            confirmed: now,
            elapsed: Duration::ZERO,
            pause: None,
            resumed: now,
            sessions: BTreeMap::new(),
            queue: BTreeSet::new(),
            renewed: BTreeSet::new(),
            listed: BTreeMap::new(),
            renewals_to_log: BTreeSet::new(),
        }
    }

    /// Adds a session of an earlier leader.
    pub fn inherit(&mut self, session: &Session, remaining: Duration) {
        self.insert(session, self.confirmed + remaining, true);
    }

    pub fn confirmed(&self) -> Instant {
        self.confirmed
    }

    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Records that this process has not run for the time `lasted`, until `ended`.
    pub fn record_pause(&mut self, lasted: Duration, ended: Instant) {
        let earlier = self.pause.map_or(Duration::ZERO, |(earlier, _)| earlier);
        self.pause = Some((earlier + lasted, ended));
    }

    /// Records that this leader accepted renewals at `now`. If that ends an outage or a pause, the deadlines move.
    pub fn confirm(&mut self, now: Instant) {
        let before = self.confirmed;
        let gap = now.saturating_duration_since(before);
        let paused =
            self.pause.take_if(|(_, ended)| *ended <= now).map_or(Duration::ZERO, |(lasted, _)| lasted);
        self.confirmed += gap;

        let max_gap = self.timing.scale(MAX_CONFIRMATION_GAP);
        if gap <= max_gap || InjectedBug::OutageCountsAgainstSessions.is_on() {
            self.elapsed += gap;
            return;
        }

        let running = gap.saturating_sub(paused);
        let is_only_pause = running <= max_gap;
        let served = if is_only_pause { running } else { CONFIRMATION_INTERVAL };
        self.elapsed += served;
        let is_long = gap >= self.timing.scale(LONG_OUTAGE);
        if is_long {
            self.resumed = now;
        }

        let time_after_pause = self.timing.scale(TIME_AFTER_PAUSE);
        for known in self.sessions.values_mut() {
            let mut left = known.at.saturating_duration_since(before + served);
            // A holder renews after a third of its TTL, so it outlasts a pause that is shorter than the rest.
            if is_only_pause && paused < known.ttl * 2 / 3 {
                left = left.saturating_sub(paused).max(left.min(time_after_pause));
            } else if is_long && (!known.is_extended || InjectedBug::FlappingRenewsSessions.is_on()) {
                left = known.ttl;
                known.is_extended = true;
            }
            known.at = known.at.max(now + left.min(known.ttl));
        }
    }

    /// Gives a session its full TTL from `now`. A known session gets it again only if its generation has increased.
    pub fn arm(&mut self, session: &Session, now: Instant) {
        let ttl = Duration::from_millis(session.ttl.0);
        let at = now + ttl;
        let id = session.id;
        let suspect = session.suspect.is_some();

        // A different TTL means that this is a new etcd lease that reuses the ID.
        if self.sessions.get(&id).is_some_and(|known| known.ttl != ttl) {
            self.remove(id);
        }

        if let Some(known) = self.sessions.get_mut(&id) {
            if session.generation > known.generation {
                known.generation = session.generation;
                known.at = known.at.max(at);
                known.expiring = false;
                known.is_extended = false;
                // The log's countdown applies only to the earlier generation.
                self.listed.remove(&id);
                self.renewals_to_log.remove(&id);
            }

            known.suspect = suspect;
            // The session was renewed while the entry that marks it as suspect was in flight.
            if suspect && known.suspect_at() > now {
                self.renewed.insert(id);
            }
            return;
        }

        self.insert(session, at, false);
    }

    fn insert(&mut self, session: &Session, at: Instant, is_extended: bool) {
        let mut deadline = SessionDeadline {
            at,
            ttl: Duration::from_millis(session.ttl.0),
            generation: session.generation,
            queued: at,
            expiring: false,
            private: session.private,
            suspect: session.suspect.is_some(),
            is_extended,
        };
        deadline.queued = deadline.next_check(self.resumed);
        self.queue.insert((deadline.queued, session.id));
        self.sessions.insert(session.id, deadline);
    }

    /// Removes a session that has ended.
    pub fn remove(&mut self, id: SessionId) {
        if let Some(known) = self.sessions.remove(&id) {
            self.queue.remove(&(known.queued, id));
            self.renewed.remove(&id);
            self.unlist(&[id]);
        }
    }

    /// Removes all sessions that have ended.
    pub fn retain(&mut self, is_alive: impl Fn(SessionId) -> bool) {
        let ended: Vec<_> = self.sessions.keys().copied().filter(|id| !is_alive(*id)).collect();
        for id in ended {
            self.remove(id);
        }
    }

    /// Moves the deadline to `arrival` plus the TTL, unless it is already later.
    pub fn renew(&mut self, id: SessionId, arrival: Instant) -> RenewalOutcome {
        match self.sessions.get_mut(&id) {
            None => RenewalOutcome::Unknown,
            Some(known) if known.expiring => RenewalOutcome::Pending,
            Some(known) => {
                known.at = known.at.max(arrival + known.ttl);
                known.is_extended = false;
                if known.suspect {
                    self.renewed.insert(id);
                }
                if self.listed.contains_key(&id) && !InjectedBug::CountdownIgnoresRenewal.is_on() {
                    self.renewals_to_log.insert(id);
                    return RenewalOutcome::Pending;
                }
                RenewalOutcome::Renewed(known.ttl)
            }
        }
    }

    /// Returns the time for which neither this leader nor a successor expires the session. That is the full TTL if the
    /// table has not yet seen the entry that opened or renewed it.
    #[must_use]
    pub fn remaining(&self, session: &Session, now: Instant) -> Duration {
        let ttl = Duration::from_millis(session.ttl.0);
        let is_current =
            |known: &&SessionDeadline| known.ttl == ttl && known.generation >= session.generation;
        let Some(known) = self.sessions.get(&session.id).filter(is_current) else { return ttl };
        if known.expiring {
            return Duration::ZERO;
        }

        // A renewal that waits to be logged has moved the deadline, but a successor would not know of it.
        let countdown_ends = |ends: &Duration| self.confirmed + ends.saturating_sub(self.elapsed);
        let at = self.listed.get(&session.id).map_or(known.at, |ends| known.at.min(countdown_ends(ends)));
        at.saturating_duration_since(now)
    }

    /// Begins the countdown of a session in the log, unless it has been renewed. Returns the value of [`Self::elapsed`]
    /// at which it runs out.
    pub fn list(&mut self, id: SessionId) -> Option<Millis> {
        let known = self.sessions.get(&id).filter(|known| known.is_extended)?;
        let ends = self.elapsed + known.at.saturating_duration_since(self.confirmed);
        self.listed.insert(id, ends);
        // Rounded up, so that no session expires early.
        Some(Millis(millis(ends).0 + 1))
    }

    pub fn has_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    pub fn renewals_to_log(&self, limit: usize) -> Vec<SessionId> {
        self.renewals_to_log.iter().copied().take(limit).collect()
    }

    /// Records that the log no longer counts these sessions down.
    pub fn unlist(&mut self, ids: &[SessionId]) {
        for id in ids {
            self.listed.remove(id);
            self.renewals_to_log.remove(id);
        }
    }

    /// Whether [`Self::due`] has a session to check at this time.
    pub fn has_due(&self, now: Instant) -> bool {
        self.queue.first().is_some_and(|(when, _)| *when <= now)
    }

    /// Collects up to `limit` sessions of each kind to propose. Those whose TTL has run out are marked as expiring.
    pub fn due(&mut self, now: Instant, limit: usize) -> DueSessions {
        let mut due = DueSessions::default();
        while due.expired.len() < limit && due.suspect.len() < limit {
            let Some(&(when, id)) = self.queue.first() else { break };
            if when > now {
                break;
            }

            self.queue.pop_first();
            let Some(known) = self.sessions.get_mut(&id) else { continue };
            let expiry = Expiry { session: id, generation: known.generation };
            if known.at <= now {
                known.expiring = true;
                due.expired.push(expiry);
                continue;
            }

            known.queued = known.next_check(self.resumed);
            if known.queued <= now {
                known.queued = known.at.min(now + SUSPECT_RETRY);
                due.suspect.push(expiry);
            }
            self.queue.insert((known.queued, id));
        }

        while due.renewed.len() < limit
            && let Some(id) = self.renewed.pop_first()
        {
            due.renewed.push(id);
        }
        due
    }

    /// Called when the expiry entry for these sessions is applied or lost. Those that remain are checked again at once,
    /// unless their ID was granted again and the expiry of that lease is in the log too.
    pub fn finish_expiry(&mut self, expiries: &[Expiry], now: Instant) {
        for expiry in expiries {
            if let Some(known) = self.sessions.get_mut(&expiry.session)
                && (known.generation == expiry.generation || !known.expiring)
            {
                known.expiring = false;
                known.queued = known.next_check(self.resumed).max(now);
                self.queue.insert((known.queued, expiry.session));
            }
        }
    }
}

#[cfg(test)]
mod tests;
