//! Checks the lock rules L1–L4 and L7. Fencing tokens increase, a lock has one holder at a time, acknowledged grants
//! are in the log, and no waiter is overtaken. Sessions must outlive the history.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::event_log::EventLog;
use crate::history::{Action, ActionResult, History, Outcome};

/// One grant as the log shows it.
struct Grant {
    session: String,
    from: u64,
    until: Option<u64>,
}

/// L7: grants follow arrival order. These histories contain no lock transfers.
fn check_grant_order(log: &EventLog, wrong: &mut Vec<String>) {
    let mut lines: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for change in &log.changes {
        let events: Vec<_> = change.events.iter().filter(|event| event.family == "locks").collect();
        let granted = |name: &str, session: &str| {
            let is_it = |event: &&&crate::event_log::Event| {
                event.op == "acquired" && event.name == name && event.session.as_deref() == Some(session)
            };
            events.iter().any(|event| is_it(&event))
        };
        for event in events.iter().filter(|event| event.token.is_none()) {
            let name = event.name.as_str();
            let session = event.session.as_deref().unwrap_or_default();
            let line = lines.entry(name).or_default();
            match event.op.as_str() {
                "waiting" => line.push(session),
                "left" | "expired" if !granted(name, session) => line.retain(|other| *other != session),
                _ => {}
            }
        }
        for event in events.iter().filter(|event| event.op == "acquired") {
            let name = event.name.as_str();
            let session = event.session.as_deref().unwrap_or_default();
            let line = lines.entry(name).or_default();
            if let Some(first) = line.first().filter(|first| **first != session) {
                wrong.push(format!("L7: {name} granted to {session} at {} before {first}", change.revision));
            }
            line.retain(|other| *other != session);
        }
    }
}

pub fn check(history: &History, log: &EventLog, wrong: &mut Vec<String>) {
    check_grant_order(log, wrong);
    let mut grants: BTreeMap<(&str, u64), Grant> = BTreeMap::new();
    let mut holders: BTreeMap<&str, u64> = BTreeMap::new();
    let mut newest: BTreeMap<&str, u64> = BTreeMap::new();
    for change in &log.changes {
        // Within a revision, apply releases before grants, regardless of the order of the events.
        for ends in [true, false] {
            for event in change.events.iter().filter(|event| event.family == "locks") {
                let name = event.name.as_str();
                let Some(token) = event.token else { continue };
                let revision = change.revision;
                if ends && event.op != "acquired" {
                    if holders.remove(name) != Some(token) {
                        wrong.push(format!("L2: {name} {token} ended at {revision} without being held"));
                    }
                    if let Some(grant) = grants.get_mut(&(name, token)) {
                        grant.until = Some(revision);
                    }
                } else if !ends && event.op == "acquired" {
                    if let Some(other) = holders.insert(name, token) {
                        wrong.push(format!("L2: {name} granted {token} at {revision} while held by {other}"));
                    }
                    if newest.insert(name, token).is_some_and(|before| before >= token) || token != revision {
                        wrong.push(format!("L1: {name} token {token} at {revision}"));
                    }
                    let session = event.session.clone().unwrap_or_default();
                    grants.insert((name, token), Grant { session, from: revision, until: None });
                }
            }
        }
    }
    let mut certain: BTreeMap<&str, Vec<(u64, Duration, Duration)>> = BTreeMap::new();
    for op in &history.ops {
        let Outcome::Ok { revision, answer } = &op.outcome else { continue };
        match (&op.action, answer) {
            (Action::Acquire { lock, session }, ActionResult::Granted { token }) => {
                let grant = grants.get(&(lock.as_str(), *token));
                if grant.is_none_or(|grant| grant.session != *session || grant.from > *revision) {
                    wrong.push(format!("L4: an acknowledged grant is not in the log: {op:?}"));
                }
                certain.entry(lock).or_default().push((*token, op.call, op.ret));
            }
            (Action::Release { lock, token, .. }, ActionResult::Released) => {
                let grant = grants.get(&(lock.as_str(), *token));
                if grant.is_none_or(|grant| grant.until.is_none_or(|until| until > *revision)) {
                    wrong.push(format!("L4: an acknowledged release is not in the log: {op:?}"));
                }
            }
            _ => {}
        }
    }
    for (lock, mut acquired) in certain {
        acquired.sort_by_key(|(_, call, _)| *call);
        for pair in acquired.windows(2) {
            let (before, _, returned) = pair[0];
            let (after, called, _) = pair[1];
            if returned < called && before >= after {
                wrong.push(format!("L1: {lock} token {after} was requested after {before} was granted"));
            }
        }
        check_disjoint_holds(lock, &mut acquired, history, wrong);
    }
}

/// L3: guaranteed holds do not overlap. One lasts from the acquire response until the release request is sent.
fn check_disjoint_holds(
    lock: &str,
    acquired: &mut [(u64, Duration, Duration)],
    history: &History,
    wrong: &mut Vec<String>,
) {
    let mut given_up = BTreeMap::new();
    for op in &history.ops {
        if let Action::Release { lock: of, token, .. } = &op.action
            && of == lock
        {
            let first: &mut Duration = given_up.entry(*token).or_insert(op.call);
            *first = op.call.min(*first);
        }
    }
    acquired.sort_by_key(|(_, _, returned)| *returned);
    let mut last: Option<(u64, Duration)> = None;
    for (token, _, from) in acquired {
        let Some(until) = given_up.get(token) else { continue };
        if let Some((other, end)) = last.filter(|(other, end)| other != token && *end > *from) {
            wrong.push(format!(
                "L3: {lock} was guaranteed to {other} until {end:?} and to {token} from {from:?}"
            ));
        }
        if last.is_none_or(|(_, end)| end < *until) {
            last = Some((*token, *until));
        }
    }
}
