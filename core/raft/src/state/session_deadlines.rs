//! The leader's table of session deadlines. It uses the monotonic clock and exists only in memory.
//!
//! A new leader gives every session its full TTL. A renewal only moves a deadline. An expiry is proposed to the log,
//! and until that entry is decided the session is *expiring*. Renewals wait for that decision, so that none is
//! acknowledged for a session that an entry already in the log will end. (etcd#15247 shows what happens otherwise.)
//!
//! A session that has not been renewed for two thirds of its TTL is *suspect*. That is also written to the log, and so
//! is the renewal that clears it. Private sessions never become suspect, because they may not be meant to be renewed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coracle_store::command::Expiry;
use coracle_store::{Session, SessionId};
use tokio::time::Instant;

/// How soon a session is proposed as suspect again, if the previous entry has not been applied.
const SUSPECT_RETRY: Duration = Duration::from_secs(1);

/// The deadlines of all live sessions.
#[derive(Default)]
pub struct SessionDeadlines {
    sessions: BTreeMap<SessionId, SessionDeadline>,
    /// When to check each session next. A renewal does not update it: a stale entry is rescheduled when it comes due.
    queue: BTreeSet<(Instant, SessionId)>,
    /// Sessions that are suspect according to the log, but have been renewed since.
    renewed: BTreeSet<SessionId>,
}

struct SessionDeadline {
    at: Instant,
    ttl: Duration,
    generation: u64,
    queued: Instant,
    expiring: bool,
    private: bool,
    /// Whether the log records the session as suspect.
    suspect: bool,
}

impl SessionDeadline {
    /// Returns when the session becomes suspect or expires if it is not renewed.
    fn next_check(&self) -> Instant {
        if self.private || self.suspect { self.at } else { self.suspect_at() }
    }

    /// Returns the moment at which two thirds of the TTL have passed.
    fn suspect_at(&self) -> Instant {
        self.at.checked_sub(self.ttl / 3).unwrap_or(self.at)
    }
}

/// The result of renewing a session in the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalOutcome {
    /// The session is valid for this long from the renewal's arrival.
    Renewed(Duration),
    /// An expiry is in the log. Retry once it is decided.
    Expiring,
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
    /// Gives a session its full TTL from `now`. A known session gets it again only if its generation has increased.
    pub fn arm(&mut self, session: &Session, now: Instant) {
        let ttl = Duration::from_millis(session.ttl.0);
        let at = now + ttl;
        let (id, suspect) = (session.id, session.suspect.is_some());
        // A different TTL means that this is a new etcd lease that reuses the ID.
        if self.sessions.get(&id).is_some_and(|known| known.ttl != ttl) {
            self.remove(id);
        }
        if let Some(known) = self.sessions.get_mut(&id) {
            if session.generation > known.generation {
                known.generation = session.generation;
                known.at = known.at.max(at);
                known.expiring = false;
            }
            known.suspect = suspect;
            // The session was renewed while the entry that marks it as suspect was in flight.
            if suspect && known.suspect_at() > now {
                self.renewed.insert(id);
            }
            return;
        }
        let (generation, private) = (session.generation, session.private);
        let mut deadline =
            SessionDeadline { at, ttl, generation, queued: at, expiring: false, private, suspect };
        deadline.queued = deadline.next_check();
        self.queue.insert((deadline.queued, id));
        self.sessions.insert(id, deadline);
    }

    /// Removes a session that has ended.
    pub fn remove(&mut self, id: SessionId) {
        if let Some(known) = self.sessions.remove(&id) {
            self.queue.remove(&(known.queued, id));
            self.renewed.remove(&id);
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
            Some(known) if known.expiring => RenewalOutcome::Expiring,
            Some(known) => {
                known.at = known.at.max(arrival + known.ttl);
                if known.suspect {
                    self.renewed.insert(id);
                }
                RenewalOutcome::Renewed(known.ttl)
            }
        }
    }

    /// Returns the remaining TTL, or zero if it is overdue. Returns the full TTL if the table has not yet seen a logged
    /// renewal, or that the ID was granted again.
    #[must_use]
    pub fn remaining(&self, session: &Session, now: Instant) -> Option<Duration> {
        let (known, ttl) = (self.sessions.get(&session.id)?, Duration::from_millis(session.ttl.0));
        let is_behind = known.ttl != ttl || known.generation < session.generation;
        Some(if is_behind { ttl } else { known.at.saturating_duration_since(now) })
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
            known.queued = known.next_check();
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

    /// Called when the expiry entry for these sessions is applied or lost. Those that remain are checked again at once.
    pub fn finish_expiry(&mut self, expiries: &[Expiry], now: Instant) {
        for expiry in expiries {
            if let Some(known) = self.sessions.get_mut(&expiry.session) {
                known.expiring = false;
                known.queued = known.next_check().max(now);
                self.queue.insert((known.queued, expiry.session));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle_store::command::OnExpire;
    use coracle_store::{Millis, Principal, Timestamp};

    use super::*;

    fn session(id: u64, generation: u64) -> Session {
        // A private session never becomes suspect, which keeps the expiry tests simple.
        Session {
            id: SessionId(id),
            ttl: Millis(9_000),
            name: "".into(),
            meta: "".into(),
            on_expire: OnExpire::Delete,
            owner: Principal("anonymous".into()),
            opened: Timestamp(0),
            generation,
            progress: None,
            note: None,
            private: true,
            lock_delay: None,
            stall_after: None,
            progressed_at: None,
            stalled: None,
            suspect: None,
        }
    }

    fn expired(table: &mut SessionDeadlines, now: Instant) -> Vec<Expiry> {
        table.due(now, 10).expired
    }

    fn open(id: u64, suspect: bool) -> Session {
        let suspect = suspect.then_some(Timestamp(1));
        Session { private: false, suspect, ..session(id, 1) }
    }

    const TTL: Duration = Duration::from_secs(9);

    #[test]
    fn renewal_moves_deadline_and_stale_queue_entry_is_skipped() {
        let (mut table, t0) = (SessionDeadlines::default(), Instant::now());
        table.arm(&session(1, 1), t0);
        assert_eq!(table.renew(SessionId(1), t0 + TTL / 2), RenewalOutcome::Renewed(TTL));
        assert_eq!(expired(&mut table, t0 + TTL), []);
        assert_eq!(expired(&mut table, t0 + TTL * 3 / 2), [Expiry { session: SessionId(1), generation: 1 }]);
        assert_eq!(expired(&mut table, t0 + TTL * 2), [], "proposed once");
    }

    #[test]
    fn reused_lease_id_gets_its_full_ttl() {
        let (mut table, t0) = (SessionDeadlines::default(), Instant::now());
        table.arm(&session(1, 1), t0);
        let (now, longer) = (t0 + TTL / 3, Session { ttl: Millis(18_000), ..session(1, 1) });
        assert_eq!(table.remaining(&session(1, 1), now), Some(TTL * 2 / 3));
        assert_eq!(table.remaining(&session(1, 2), now), Some(TTL));
        assert_eq!(table.remaining(&longer, now), Some(TTL * 2));
    }

    #[test]
    fn a_renewal_waits_while_an_expiry_is_in_the_log() {
        let (mut table, t0) = (SessionDeadlines::default(), Instant::now());
        table.arm(&session(1, 1), t0);
        let due = expired(&mut table, t0 + TTL);
        assert_eq!(table.renew(SessionId(1), t0 + TTL), RenewalOutcome::Expiring);
        table.finish_expiry(&due, t0 + TTL);
        assert_eq!(
            table.renew(SessionId(1), t0 + TTL),
            RenewalOutcome::Renewed(TTL),
            "the proposal was lost"
        );
        assert_eq!(expired(&mut table, t0 + TTL), []);
        table.remove(SessionId(1));
        assert_eq!(table.renew(SessionId(1), t0 + TTL), RenewalOutcome::Unknown);
        assert!(table.queue.is_empty());
    }

    #[test]
    fn a_logged_renewal_rearms_and_ends_the_expiring_state() {
        let (mut table, t0) = (SessionDeadlines::default(), Instant::now());
        table.arm(&session(1, 1), t0);
        let due = expired(&mut table, t0 + TTL);
        table.arm(&session(1, 2), t0 + TTL);
        table.finish_expiry(&due, t0 + TTL);
        assert_eq!(expired(&mut table, t0 + TTL), []);
        assert_eq!(expired(&mut table, t0 + TTL * 2), [Expiry { session: SessionId(1), generation: 2 }]);
    }

    #[test]
    fn session_is_suspect_after_two_thirds_of_ttl_until_renewed() {
        let (mut table, t0) = (SessionDeadlines::default(), Instant::now());
        let expiry = Expiry { session: SessionId(1), generation: 1 };
        table.arm(&open(1, false), t0);
        table.arm(&session(2, 1), t0);
        table.renew(SessionId(1), t0 + TTL / 3);
        assert_eq!(table.due(t0 + TTL * 2 / 3, 10), DueSessions::default(), "renewed in time");
        let suspect = DueSessions { suspect: vec![expiry], ..DueSessions::default() };
        assert_eq!(table.due(t0 + TTL * 99 / 100, 10), DueSessions::default());
        // The private one has run out.
        let due = table.due(t0 + TTL, 10);
        assert_eq!((due.suspect, due.expired.len()), (vec![expiry], 1));
        assert_eq!(table.due(t0 + TTL, 10), DueSessions::default(), "proposed once");
        assert_eq!(table.due(t0 + TTL + SUSPECT_RETRY, 10), suspect, "and again if that entry was lost");
        table.arm(&open(1, true), t0 + TTL + SUSPECT_RETRY);
        assert_eq!(table.due(t0 + TTL + SUSPECT_RETRY * 2, 10), DueSessions::default());
        let now = t0 + TTL + SUSPECT_RETRY * 2;
        assert_eq!(table.renew(SessionId(1), now), RenewalOutcome::Renewed(TTL));
        let renewed = DueSessions { renewed: vec![SessionId(1)], ..DueSessions::default() };
        assert_eq!(table.due(now, 10), renewed);
        assert_eq!(table.due(now, 10), DueSessions::default());
        // Each renewal proposes it again, until the log has cleared the suspicion.
        table.renew(SessionId(1), now);
        assert_eq!(table.due(now, 10), renewed);
        table.arm(&open(1, false), now);
        table.renew(SessionId(1), now);
        assert_eq!(table.due(now, 10), DueSessions::default());
        assert_eq!(table.due(now + TTL * 2 / 3, 10).suspect, [expiry]);
        assert_eq!(table.due(now + TTL, 10).expired, [expiry]);
    }

    #[test]
    fn concurrent_renewal_clears_suspicion() {
        let (mut table, t0) = (SessionDeadlines::default(), Instant::now());
        table.arm(&open(1, false), t0);
        assert_eq!(table.due(t0 + TTL * 2 / 3, 10).suspect.len(), 1);
        table.renew(SessionId(1), t0 + TTL * 3 / 4);
        table.arm(&open(1, true), t0 + TTL * 4 / 5);
        assert_eq!(table.due(t0 + TTL * 4 / 5, 10).renewed, [SessionId(1)]);
        table.remove(SessionId(1));
        assert!(table.queue.is_empty() && table.renewed.is_empty());
    }
}
