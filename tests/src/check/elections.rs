//! Checks the election rules E1–E3. Each fencing token has one leader, tokens increase, and vacancies are announced. An
//! ended session is neither leader nor candidate, guaranteed terms do not overlap, and observers see every change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::event_log::{Change, Event, EventLog};

/// A term as its leader observed it. All times come from one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedTerm {
    pub session: String,
    pub token: u64,
    /// When the winning campaign request was sent. `ret` is when it returned.
    pub call: Duration,
    pub ret: Duration,
    /// The end of guaranteed leadership: the leader resigned then, or its session could have expired.
    pub guaranteed_until: Duration,
}

/// An accepted write that was guarded by a fencing token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardedWrite {
    pub token: u64,
    pub revision: u64,
}

/// A leadership event that an observer received: its revision, its operation, and the leader's token, if any.
pub type LeadershipEvent = (u64, String, Option<u64>);

/// The unordered history of one election.
#[derive(Clone, Debug, Default)]
pub struct ElectionHistory {
    pub terms: Vec<ObservedTerm>,
    pub guarded_writes: Vec<GuardedWrite>,
    /// Writes that were rejected although their token was certainly current.
    pub wrongly_rejected: Vec<String>,
    /// Number of writes that were rejected because their token was stale.
    pub stale_writes: usize,
    pub observers: Vec<Vec<LeadershipEvent>>,
}

/// A term as the log shows it.
#[derive(Debug)]
struct LoggedTerm {
    session: String,
    until: Option<u64>,
}

#[derive(Default)]
struct ElectionReplay {
    terms: BTreeMap<u64, LoggedTerm>,
    leader: Option<u64>,
    candidates: BTreeSet<String>,
    dead: BTreeSet<String>,
    news: Vec<LeadershipEvent>,
    violations: Vec<String>,
}

impl ElectionReplay {
    fn of(log: &EventLog, election: &str) -> Self {
        let mut replay = Self::default();
        for change in &log.changes {
            replay.change(change, election);
        }
        replay
    }

    fn change(&mut self, change: &Change, election: &str) {
        let at = change.revision;
        let gone = |event: &&Event| event.family == "sessions" && matches!(&*event.op, "expired" | "closed");
        self.dead.extend(change.events.iter().filter(gone).map(|event| event.name.clone()));
        let events: Vec<&Event> = change
            .events
            .iter()
            .filter(|event| event.family == "elections" && event.name == election)
            .collect();
        // Within a revision, apply ends before grants, regardless of the order of the events.
        for event in &events {
            let session = event.session.clone().unwrap_or_default();
            match (event.op.as_str(), event.token) {
                ("resigned" | "expired", Some(token)) => {
                    if self.leader.take() != Some(token) {
                        self.violations
                            .push(format!("E1: token {token} ended at revision {at} but was not the leader"));
                    }
                    if let Some(led) = self.terms.get_mut(&token) {
                        led.until = Some(at);
                    }
                }
                ("left" | "expired", None) => drop(self.candidates.remove(&session)),
                _ => {}
            }
        }
        let was_vacant = self.leader.is_none();
        for event in &events {
            let session = event.session.clone().unwrap_or_default();
            match (event.op.as_str(), event.token) {
                ("waiting", _) => drop(self.candidates.insert(session)),
                ("leading", Some(token)) => {
                    if let Some(other) = self.leader.replace(token) {
                        self.violations.push(format!(
                            "E1: token {token} was elected at revision {at} while {other} was leader"
                        ));
                    }
                    let newest = self.terms.last_key_value().map_or(0, |(token, _)| *token);
                    if token != at || token <= newest {
                        self.violations.push(format!(
                            "E1: token {token} at revision {at} must equal the revision and exceed {newest}"
                        ));
                    }
                    self.terms.insert(token, LoggedTerm { session, until: None });
                }
                _ => {}
            }
        }
        for event in &events {
            let described = match event.op.as_str() {
                "elected" | "proclaimed" => event.token,
                "vacant" => None,
                _ => continue,
            };
            if described != self.leader {
                self.violations.push(format!(
                    "E2: {} event for {described:?} at revision {at}, but the leader is {:?}",
                    event.op, self.leader
                ));
            }
            self.news.push((at, event.op.clone(), described));
        }
        self.consistent(at, &events, was_vacant);
    }

    fn consistent(&mut self, at: u64, events: &[&Event], was_vacant: bool) {
        let described = |op: &str| events.iter().any(|event| event.op == op);
        let ended =
            events.iter().any(|event| event.token.is_some() && matches!(&*event.op, "resigned" | "expired"));
        if ended && self.leader.is_none() && !described("vacant") {
            self.violations.push(format!("E2: no vacant event at revision {at}"));
        }
        if was_vacant && self.leader.is_some() && !described("elected") && described("leading") {
            self.violations.push(format!("E2: no elected event for {:?} at revision {at}", self.leader));
        }
        if self.leader.is_none() && !self.candidates.is_empty() {
            self.violations.push(format!(
                "E3: candidates {:?} are waiting at revision {at}, but there is no leader",
                self.candidates
            ));
        }
        let leader = self.leader.and_then(|token| self.terms.get(&token)).map(|led| &led.session);
        for dead in self.candidates.iter().chain(leader).filter(|session| self.dead.contains(*session)) {
            self.violations
                .push(format!("E1: ended session {dead} is a leader or candidate at revision {at}"));
        }
    }
}

impl ElectionHistory {
    pub fn extend(&mut self, other: Self) {
        self.terms.extend(other.terms);
        self.guarded_writes.extend(other.guarded_writes);
        self.wrongly_rejected.extend(other.wrongly_rejected);
        self.stale_writes += other.stale_writes;
        self.observers.extend(other.observers);
    }

    #[must_use]
    pub fn summary(&self) -> String {
        let terms = self.terms.len();
        let spoke = self.guarded_writes.len();
        let late = self.stale_writes;
        format!("{terms} terms, {spoke} guarded writes, {late} rejected as stale")
    }

    /// Returns all violations. The log must begin with the first revision.
    #[must_use]
    pub fn violations(&self, log: &EventLog, election: &str) -> Vec<String> {
        let replay = ElectionReplay::of(log, election);
        let mut wrong = replay.violations;
        wrong.extend(self.wrongly_rejected.iter().map(|what| format!("E1: {what}")));
        for term in &self.terms {
            if replay.terms.get(&term.token).is_none_or(|led| led.session != term.session) {
                wrong.push(format!("E1: an observed term is not in the log: {term:?}"));
            }
        }
        for spoke in &self.guarded_writes {
            let fits = |led: &LoggedTerm| {
                spoke.token < spoke.revision && led.until.is_none_or(|end| spoke.revision < end)
            };
            if !replay.terms.get(&spoke.token).is_some_and(fits) {
                wrong.push(format!(
                    "E3: a write with a stale token was accepted: {spoke:?} {:?}",
                    replay.terms.get(&spoke.token)
                ));
            }
        }
        self.disjoint(&mut wrong);
        for seen in &self.observers {
            let from = seen.first().map_or(0, |(revision, ..)| *revision);
            let to = seen.last().map_or(0, |(revision, ..)| *revision);
            let all: Vec<&LeadershipEvent> =
                replay.news.iter().filter(|(revision, ..)| (from..=to).contains(revision)).collect();
            if all != seen.iter().collect::<Vec<_>>() {
                wrong.push(format!(
                    "E2: an observer's events differ from the log between revisions {from} and {to}"
                ));
            }
        }
        wrong
    }

    /// Checks that guaranteed terms do not overlap, and are in token order.
    fn disjoint(&self, wrong: &mut Vec<String>) {
        let mut terms: Vec<&ObservedTerm> = self.terms.iter().collect();
        terms.sort_by_key(|term| term.token);
        terms.dedup_by_key(|term| term.token);
        for (position, term) in terms.iter().enumerate() {
            for later in &terms[position + 1..] {
                if later.ret < term.call {
                    wrong.push(format!(
                        "E1: token {} was granted before {} was requested",
                        later.token, term.token
                    ));
                }
                if later.ret < term.guaranteed_until && term.ret < later.guaranteed_until {
                    wrong.push(format!("E1: guaranteed terms overlap: {term:?} {later:?}"));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(family: &str, op: &str, session: &str, token: Option<u64>) -> Event {
        let name = if family == "sessions" { session } else { "e" };
        let session = (!session.is_empty()).then(|| session.to_owned());
        Event { family: family.into(), op: op.into(), name: name.into(), session, token, ..Event::default() }
    }

    fn of(op: &str, session: &str, token: Option<u64>) -> Event {
        event("elections", op, session, token)
    }

    /// Ann leads and Bob waits. Ann's session expires. Bob leads, proclaims a value and resigns.
    fn log() -> EventLog {
        let change = |revision, events| Change { revision, events };
        EventLog {
            changes: vec![
                change(5, vec![of("leading", "ann", Some(5)), of("elected", "ann", Some(5))]),
                change(6, vec![of("waiting", "bob", None)]),
                change(
                    8,
                    vec![
                        of("leading", "bob", Some(8)),
                        of("left", "bob", None),
                        of("elected", "bob", Some(8)),
                        of("expired", "ann", Some(5)),
                        event("sessions", "expired", "ann", None),
                    ],
                ),
                change(9, vec![of("proclaimed", "bob", Some(8))]),
                change(10, vec![of("resigned", "bob", Some(8)), of("vacant", "", None)]),
            ],
        }
    }

    fn history() -> ElectionHistory {
        let at = Duration::from_millis;
        let term = |session: &str, token, call, ret, sure| ObservedTerm {
            session: session.into(),
            token,
            call: at(call),
            ret: at(ret),
            guaranteed_until: at(sure),
        };
        ElectionHistory {
            terms: vec![term("ann", 5, 0, 10, 100), term("bob", 8, 20, 150, 200)],
            guarded_writes: vec![GuardedWrite { token: 8, revision: 9 }],
            observers: vec![vec![(8, "elected".into(), Some(8)), (9, "proclaimed".into(), Some(8))]],
            ..ElectionHistory::default()
        }
    }

    #[test]
    fn valid_history_has_no_violations() {
        assert_eq!(history().violations(&log(), "e"), Vec::<String>::new());
    }

    #[test]
    fn each_violation_is_detected() {
        type Break = fn(&mut ElectionHistory, &mut EventLog);
        let cases: [(&str, Break); 13] = [
            ("E1: token 8 was elected at revision 8 while", |_, log| drop(log.changes[2].events.remove(3))),
            ("must equal the revision and exceed", |_, log| log.changes[2].revision = 7),
            ("E1: ended session ann is", |_, log| {
                log.changes[1].events.push(event("sessions", "closed", "ann", None));
            }),
            ("E1: ended session bob is", |_, log| {
                log.changes[0].events.push(event("sessions", "closed", "bob", None));
            }),
            ("E1: an observed term is not in the log", |history, _| history.terms[0].session = "cid".into()),
            ("E1: guaranteed terms overlap", |history, _| {
                history.terms[0].guaranteed_until = Duration::from_millis(170);
            }),
            ("E1: token 8 was granted before 5", |history, _| {
                history.terms[0].call = Duration::from_millis(160);
            }),
            ("E2: no vacant event at revision 10", |_, log| drop(log.changes[4].events.pop())),
            ("E2: no elected event for Some(8) at revision 8", |_, log| {
                drop(log.changes[2].events.remove(2));
            }),
            ("E2: an observer", |history, _| {
                // The observer saw Ann's term, but missed the start of Bob's.
                history.observers[0][0] = (5, "elected".into(), Some(5));
            }),
            ("E2: proclaimed event for Some(5)", |_, log| log.changes[3].events[0].token = Some(5)),
            ("E3: candidates {\"bob\"} are waiting", |_, log| {
                log.changes[2].events = vec![of("expired", "ann", Some(5)), of("vacant", "", None)];
            }),
            ("E3: a write with a stale token", |history, _| {
                history.guarded_writes[0] = GuardedWrite { token: 5, revision: 9 };
            }),
        ];
        for (expected, break_it) in cases {
            let mut history = history();
            let mut log = log();
            break_it(&mut history, &mut log);
            let wrong = history.violations(&log, "e").join("\n");
            assert!(wrong.contains(expected), "{expected}: {wrong}");
        }
    }
}
