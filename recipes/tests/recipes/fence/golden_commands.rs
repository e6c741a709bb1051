//! The commands and output format of the golden tests for fences.

use coracle_recipes::fence;
use coracle_recipes::{Condition, Operation, Outcome, Rejection};
use coracle_store::Revision;

use crate::golden::script::{self, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<String> {
        let view = script.store.view();
        match words.verb.as_str() {
            "seen" if words.has("fence") => Some(match fence::read(view, &words.text("fence")) {
                Some(fence) => format!("token={} revision={}", fence.token, fence.revision),
                None => "nothing".into(),
            }),
            "fences" => Some(format!("{:?}", fence::names(view, "", None, 100))),
            _ => None,
        }
    }

    fn operation(&self, _: &mut Script, words: &mut script::CommandArgs) -> Option<Operation> {
        if !words.has("fence") {
            return None;
        }
        let resource = words.text("fence").into();
        Some(Operation::Fence(match words.number("token") {
            Some(token) => fence::Operation::Check(resource, Revision(token)),
            None => fence::Operation::Delete(resource),
        }))
    }

    fn outcome(&self, _: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Fence(outcome) = outcome else { return None };
        let render = |seen: &Option<Revision>| seen.map_or("nothing".into(), |seen| seen.to_string());
        Some(match outcome {
            fence::Outcome::Passed(token, before) => {
                format!("passed token={token} before={}", render(before))
            }
            fence::Outcome::Deleted(before) => format!("deleted before={}", render(before)),
            other @ fence::Outcome::DeletedByPrefix(_) => format!("{other:?}"),
        })
    }

    fn rejection(&self, _: &Script, _: &Rejection) -> Option<String> {
        None
    }

    fn condition(&self, _: &[&str]) -> Option<Condition> {
        None
    }
}
