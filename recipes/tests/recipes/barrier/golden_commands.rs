//! The commands and output format of the golden tests for barriers.

use std::fmt::Write as _;

use coracle_recipes::barrier::{self, Config, Create, Enter, Kind, PartyPosition, PartyRef};
use coracle_recipes::{ClaimState, Condition, NamePrefix, Operation, Outcome, Rejection};
use coracle_store::{Attach, Millis, Timestamp};

use crate::golden::script::{self, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<String> {
        let view = script.store.view();
        match words.verb.as_str() {
            "show" if words.has("barrier") => {
                let name = words.text("barrier");
                let Some(it) = barrier::read(view, &name) else { return Some("no such barrier".into()) };
                let mut text = match it.config.kind {
                    Kind::Gate => format!("gate {}", if it.open { "open" } else { "closed" }),
                    kind => format!(
                        "{kind:?} {} waiting={} inside={} leaving={} of {}",
                        it.generation, it.waiting, it.inside, it.leaving, it.config.parties
                    ),
                };
                if let Some(due) = it.due {
                    let _ = write!(text, " due={}ms", due.0);
                }
                let missing = barrier::missing(view, &name, 9);
                if !missing.is_empty() {
                    let _ = write!(text, " missing={missing:?}");
                }
                for party in barrier::parties(view, &name, 9) {
                    let inside =
                        party.inside.map_or("waits".to_owned(), |index| format!("inside index={index}"));
                    let who = party.session.map_or("nobody", |session| script.who(session));
                    let _ = write!(text, "\n{} by={who} {inside}", party.id);
                }
                Some(text)
            }
            // How one stands that was told to wait for a generation.
            "poll" if words.has("barrier") => {
                let id = words.text("id");
                let place = PartyPosition {
                    id: id.as_str().into(),
                    session: None,
                    generation: words.number("told"),
                    position: 1,
                    waiting: 1,
                    parties: 1,
                    since: Timestamp(0),
                };
                Some(match barrier::poll(view, &words.text("barrier"), &id, &place) {
                    ClaimState::Granted(Ok(passed)) => format!("passed generation={}", passed.generation),
                    ClaimState::Granted(Err((generation, why))) => {
                        format!("broken generation={generation} {why:?}")
                    }
                    ClaimState::Waiting(place) => waiting(&place),
                    ClaimState::Gone => "gone".into(),
                })
            }
            "barriers" => {
                let keys = view.scan(barrier::RESOURCE_TYPE, &[]).count();
                Some(format!("{:?} {keys} keys", barrier::names(view, "", None, 100)))
            }
            _ => None,
        }
    }

    fn operation(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<Operation> {
        if !words.has("barrier") {
            return None;
        }
        let name: Box<str> = words.text("barrier").into();
        Some(Operation::Barrier(match words.verb.as_str() {
            "create" => {
                let members: Vec<Box<str>> = words.list("members").into_iter().map(Into::into).collect();
                let parties = words.number("parties").unwrap_or(members.len() as u64);
                let kind = match words.text("kind").as_str() {
                    "gate" => Kind::Gate,
                    "cyclic" => Kind::Cyclic,
                    "double" => Kind::Double,
                    other => panic!("{other} is no kind"),
                };
                let exact = words.flag("exact");
                let timeout = words.number("timeout").map(Millis);
                let config = Config { kind, parties, exact, timeout };
                barrier::Operation::Create(Create {
                    barrier: name,
                    config,
                    members,
                    ttl: words.number("ttl").map(Millis),
                })
            }
            "enter" => {
                let attach = if words.has("session") || words.has("private") {
                    script.attach(words)
                } else {
                    Attach::None
                };
                let id = words.text("id").into();
                let wait = !words.flag("try");
                let generation = words.number("generation");
                barrier::Operation::Enter(Enter { barrier: name, id, attach, wait, generation })
            }
            "leave" => barrier::Operation::Leave(claim(script, words, name)),
            "withdraw" => barrier::Operation::Withdraw(claim(script, words, name)),
            "open_gate" => barrier::Operation::SetGate { name, is_open: true },
            "close_gate" => barrier::Operation::SetGate { name, is_open: false },
            "delete" => barrier::Operation::Delete(name),
            "delete_named" => barrier::Operation::DeleteByPrefix(NamePrefix { prefix: name, after: None }),
            other => panic!("{other} is not for barriers"),
        }))
    }

    fn outcome(&self, script: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Barrier(outcome) = outcome else { return None };
        Some(match outcome {
            barrier::Outcome::Barrier { is_changed: true } => "made".into(),
            barrier::Outcome::Barrier { is_changed: false } => "as it was".into(),
            barrier::Outcome::Passed(passed) => {
                let who = passed.session.map_or("nobody", |session| script.who(session));
                let index = passed.index.map_or_default(|index| format!(" index={index}"));
                format!("passed {} by={who} generation={}{index}", passed.id, passed.generation)
            }
            barrier::Outcome::Waiting(place) => waiting(place),
            barrier::Outcome::Left { generation, inside: 0 } => format!("all out generation={generation}"),
            barrier::Outcome::Left { generation, inside } => {
                format!("out generation={generation} inside={inside}")
            }
            barrier::Outcome::Withdrawn => "withdrawn".into(),
            barrier::Outcome::GateSet { open, changed } => {
                format!("{} changed={changed}", if *open { "open" } else { "closed" })
            }
            barrier::Outcome::Deleted => "deleted".into(),
            barrier::Outcome::DeletedByPrefix(done) => format!("deleted {} last={:?}", done.count, done.last),
        })
    }

    fn rejection(&self, _: &Script, rejection: &Rejection) -> Option<String> {
        let Rejection::Barrier(barrier::Rejection::Waiting { waiting, parties }) = rejection else {
            return None;
        };
        Some(format!("Barrier(Waiting({waiting}, {parties}))"))
    }

    fn condition(&self, _: &[&str]) -> Option<Condition> {
        None
    }
}

fn claim(script: &mut Script, words: &mut script::CommandArgs, barrier: Box<str>) -> PartyRef {
    let session = words.maybe("session").map(|name| script.id(&name));
    PartyRef {
        barrier,
        id: words.text("id").into(),
        session,
        generation: words.number("generation"),
        failed: None,
    }
}

fn waiting(place: &PartyPosition) -> String {
    let generation = place.generation.map_or_default(|generation| format!(" generation={generation}"));
    format!("waiting {} of {} position={}{generation}", place.waiting, place.parties, place.position)
}
