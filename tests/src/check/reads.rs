//! Checks rules C4 and C7: each read returns the state of the log at its revision.

use crate::history::{Action, ActionResult, History, Outcome};
use crate::replay::Replay;

pub fn check(history: &History, replay: &Replay, wrong: &mut Vec<String>) {
    for op in &history.ops {
        let Outcome::Ok { revision, answer } = &op.outcome else { continue };
        match (&op.action, answer) {
            (Action::Get { key, min_revision, .. }, ActionResult::Item(item)) => {
                if item.as_ref() != replay.at(key, *revision) {
                    wrong.push(format!("C4: the log has {:?}: {op:?}", replay.at(key, *revision)));
                }
                if revision < min_revision {
                    wrong.push(format!("C7: older than the requested revision: {op:?}"));
                }
                if *revision > replay.revision() {
                    wrong.push(format!("C7: newer than the log: {op:?}"));
                }
            }
            (Action::List { prefix }, ActionResult::Items(items)) => {
                let expected = replay.list(prefix, *revision);
                if *items != expected {
                    wrong.push(format!("C4: the log has {expected:?}: {op:?}"));
                }
            }
            (Action::Get { .. } | Action::List { .. }, _) => {
                wrong.push(format!("unexpected result of a read: {answer:?}"));
            }
            _ => {}
        }
    }
}
