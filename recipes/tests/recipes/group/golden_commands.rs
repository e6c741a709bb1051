//! The commands and output format of the golden tests for groups.

use std::fmt::Write as _;

use coracle_recipes::group::{self, Join, Leave};
use coracle_recipes::{Condition, Operation, Outcome, Rejection};
use coracle_store::{Attach, ContentType};

use crate::golden::script::{self, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<String> {
        let view = script.store.view();
        match words.verb.as_str() {
            "show" if words.has("group") => {
                let name = words.text("group");
                let seen = group::read(view, &name);
                let mut text = format!("size={} view={}", seen.size, seen.view);
                for (id, session, member) in group::members(view, &name) {
                    let progress = member.progress.map_or_default(|done| format!(" progress={done}"));
                    let who = script.who(session);
                    let payload = String::from_utf8_lossy(&member.payload);
                    let _ = write!(text, "\n{id} by={who} payload={payload:?}{progress}");
                }
                Some(text)
            }
            "shares" => {
                let slots = words.number("slots").expect("slots=");
                let ids: Vec<_> = group::members(view, &words.text("group")).map(|(id, ..)| id).collect();
                let owners: Vec<_> =
                    group::assign_slots(&ids, slots).into_iter().map(|at| ids[at].as_str()).collect();
                Some(if owners.is_empty() { "nobody".into() } else { owners.join(" ") })
            }
            "groups" => {
                let keys = view.scan(group::RESOURCE_TYPE, &[]).count();
                Some(format!("{:?} {keys} keys", group::names(view, "", None, 100)))
            }
            _ => None,
        }
    }

    fn operation(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<Operation> {
        if !words.has("group") || !["join", "leave"].contains(&words.verb.as_str()) {
            return None;
        }
        let name: Box<str> = words.text("group").into();
        let id: Box<str> = words.text("id").into();
        if words.verb == "leave" {
            let session = words.maybe("session").map(|name| script.id(&name));
            return Some(Operation::Group(group::Operation::Leave(Leave { group: name, id, session })));
        }
        Some(Operation::Group(group::Operation::Join(Join {
            group: name,
            id,
            attach: if words.flag("keep") { Attach::Keep } else { script.attach(words) },
            payload: words.maybe("payload").unwrap_or_default().into_bytes().into(),
            content_type: ContentType::Text,
            progress: words.number("progress").map(|done| u8::try_from(done).expect("small")),
        })))
    }

    fn outcome(&self, _: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Group(outcome) = outcome else { return None };
        Some(match outcome {
            group::Outcome::Joined { group: summary, is_new: true, .. } => {
                format!("joined size={} view={}", summary.size, summary.view)
            }
            group::Outcome::Joined { group: summary, is_new: false, .. } => {
                format!("there size={} view={}", summary.size, summary.view)
            }
            group::Outcome::Left { summary, existed: true } => {
                format!("left size={} view={}", summary.size, summary.view)
            }
            group::Outcome::Left { summary, existed: false } => {
                format!("not there size={} view={}", summary.size, summary.view)
            }
        })
    }

    fn rejection(&self, _: &Script, _: &Rejection) -> Option<String> {
        None
    }

    fn condition(&self, _: &[&str]) -> Option<Condition> {
        None
    }
}
