//! Checks rules C1, C5, C6 and C10: an acknowledged write is in the log once, at the reported revision, and a rejected
//! write is not in the log.

use std::collections::BTreeMap;

use crate::event_log::{Event, EventLog};
use crate::history::{Action, ActionResult, History, Op, Outcome};
use crate::replay::Replay;

/// The log positions of each value. Only one action writes a value, so a second position is a violation.
type ValuePositions<'a> = BTreeMap<&'a str, Vec<(u64, &'a Event)>>;

pub fn check(history: &History, log: &EventLog, replay: &Replay, wrong: &mut Vec<String>) {
    let mut places = ValuePositions::new();
    for (revision, event) in log.events("kv") {
        if let Some(value) = event.value.as_ref().filter(|value| value.starts_with("op-")) {
            places.entry(value).or_default().push((revision, event));
        }
    }
    let mut requests = BTreeMap::new();
    for op in &history.ops {
        match &op.action {
            Action::Put { key, value, if_match, session } => {
                requests.insert(value.as_str(), op);
                put(op, &places, key, value, session.as_deref(), wrong);
                matched(op, replay, key, *if_match, wrong);
            }
            Action::Delete { key, if_match } => {
                delete(op, replay, key, wrong);
                matched(op, replay, key, *if_match, wrong);
            }
            Action::Txn { guard, puts, delete, otherwise } => {
                let all = puts.iter().chain([otherwise]);
                requests.extend(all.map(|(_, value)| (value.as_str(), op)));
                txn(op, &places, replay, guard, (puts, delete.as_ref(), otherwise), wrong);
            }
            _ => {}
        }
    }
    for (value, at) in &places {
        if at.len() > 1 {
            wrong.push(format!("C10: {value} was written {} times: {at:?}", at.len()));
        }
        if !requests.contains_key(value) {
            wrong.push(format!("phantom: no client wrote {value}: {at:?}"));
        }
    }
}

fn put(
    op: &Op,
    places: &ValuePositions<'_>,
    key: &str,
    value: &str,
    session: Option<&str>,
    wrong: &mut Vec<String>,
) {
    let at = places.get(value).map_or_default(Vec::as_slice);
    match &op.outcome {
        Outcome::Ok { revision, answer: ActionResult::Written { version } } => {
            let fits = |(place, event): &(u64, &Event)| {
                place == revision
                    && event.name == key
                    && event.version == *version
                    && event.session.as_deref() == session
            };
            if !at.iter().any(fits) {
                wrong.push(format!("C1: an acknowledged put does not match the log: {op:?}, found {at:?}"));
            }
        }
        Outcome::Rejected { .. } if !at.is_empty() => {
            wrong.push(format!("C5: a rejected put is in the log: {op:?}, found {at:?}"));
        }
        Outcome::Ok { answer, .. } => wrong.push(format!("unexpected result of a put: {answer:?}")),
        Outcome::Rejected { .. } | Outcome::Unknown { .. } => {}
    }
}

/// Checks that a conditional write's condition held just before it, and that a rejection reported the key's real
/// revision.
fn matched(op: &Op, replay: &Replay, key: &str, if_match: Option<u64>, wrong: &mut Vec<String>) {
    let Some(expected) = if_match else { return };
    let revision_of = |at| replay.at(key, at).map_or(0, |item| item.mod_revision);
    match &op.outcome {
        Outcome::Ok { revision, .. } => {
            let before = revision_of(if op.changed() { revision - 1 } else { *revision });
            if before != expected {
                wrong.push(format!("C5: matched {before}, not {expected}: {op:?}"));
            }
        }
        Outcome::Rejected { code, revision: Some(at), current: Some(current) }
            if code == "revision_mismatch" =>
        {
            if revision_of(*at) != *current || *current == expected {
                wrong.push(format!("C5: the key was actually at revision {}: {op:?}", revision_of(*at)));
            }
        }
        Outcome::Rejected { .. } | Outcome::Unknown { .. } => {}
    }
}

fn delete(op: &Op, replay: &Replay, key: &str, wrong: &mut Vec<String>) {
    let Outcome::Ok { revision, answer } = &op.outcome else { return };
    let fits = match answer {
        ActionResult::Deleted(1) => {
            replay.at(key, *revision).is_none()
                && replay.changes(key).any(|(at, item)| at == *revision && item.is_none())
        }
        ActionResult::Deleted(0) => replay.at(key, *revision).is_none(),
        _ => false,
    };
    if !fits {
        wrong.push(format!("C1: an acknowledged delete is not in the log: {op:?}"));
    }
}

type Branches<'a> = (&'a [(String, String)], Option<&'a String>, &'a (String, String));

fn txn(
    op: &Op,
    places: &ValuePositions<'_>,
    replay: &Replay,
    guard: &(String, u64),
    branches: Branches<'_>,
    wrong: &mut Vec<String>,
) {
    let (puts, deleted, otherwise) = branches;
    let at = |value: &str| {
        places.get(value).map_or_default(|at| at.iter().map(|(revision, _)| *revision).collect::<Vec<_>>())
    };
    let then: Vec<Vec<u64>> = puts.iter().map(|(_, value)| at(value)).collect();
    let other = at(&otherwise.1);
    let whole = then.windows(2).all(|pair| pair[0] == pair[1]);
    if !whole || (!other.is_empty() && then.iter().any(|at| !at.is_empty())) {
        wrong.push(format!("C6: torn: {op:?}, then at {then:?}, else at {other:?}"));
    }
    match &op.outcome {
        Outcome::Ok { revision, answer: ActionResult::Succeeded(succeeded) } => {
            let expected = if *succeeded { &then[0] } else { &other };
            if expected != &[*revision] {
                wrong.push(format!(
                    "C1: an acknowledged transaction does not match the log: {op:?}, then at {then:?}, else at {other:?}"
                ));
            }
            let found = replay.at(&guard.0, revision - 1).map_or(0, |item| item.mod_revision);
            if (found == guard.1) != *succeeded {
                wrong.push(format!(
                    "C6: the guard key was at revision {found} as of {}: {op:?}",
                    revision - 1
                ));
            }
            if let Some(key) = deleted
                && *succeeded
                && replay.at(key, *revision).is_some()
            {
                wrong.push(format!("C6: {key} survived: {op:?}"));
            }
        }
        Outcome::Rejected { .. } if !other.is_empty() || !then.iter().all(Vec::is_empty) => {
            wrong.push(format!(
                "C5: a rejected transaction is in the log: {op:?}, then at {then:?}, else at {other:?}"
            ));
        }
        Outcome::Ok { answer, .. } => wrong.push(format!("unexpected result of a transaction: {answer:?}")),
        Outcome::Rejected { .. } | Outcome::Unknown { .. } => {}
    }
}
