//! The commands and output format of the golden tests for semaphores.

use std::fmt::Write as _;

use coracle_recipes::semaphore::{self, Acquire, Hold, PermitClaimRef, SemaphorePosition};
use coracle_recipes::{ClaimState, Condition, Operation, Outcome, Rejection};
use coracle_store::Revision;

use crate::golden::script::{self, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<String> {
        if !words.has("semaphore") {
            return None;
        }
        Some(match words.verb.as_str() {
            "line" => {
                let Some(seen) = semaphore::read(script.store.view(), &words.text("semaphore"), 100) else {
                    return Some("no such semaphore".into());
                };
                let mut text = format!("limit={} free={}\n", seen.limit, seen.free);
                for held in &seen.holders {
                    let _ = writeln!(text, "{}", hold(script, held));
                }
                for place in &seen.waiters {
                    let who = script.who(place.session);
                    let _ = writeln!(text, "{}. {who} permits={}", place.position, place.terms.0);
                }
                text
            }
            "poll" => {
                let session = script.id(&words.text("session"));
                match semaphore::poll(script.store.view(), &words.text("semaphore"), session) {
                    ClaimState::Granted(held) => format!("held {}", hold(script, &held)),
                    ClaimState::Waiting(place) => waiting(script, &place),
                    ClaimState::Gone => "gone".into(),
                }
            }
            _ => return None,
        })
    }

    fn operation(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<Operation> {
        if !words.has("semaphore") {
            return None;
        }
        Some(Operation::Semaphore(match words.verb.as_str() {
            "acquire" => semaphore::Operation::Acquire(Acquire {
                semaphore: words.text("semaphore").into(),
                permits: words.number("permits").unwrap_or(1),
                limit: words.number("limit"),
                attach: script.attach(words),
                owner: "".into(),
                meta: "".into(),
                wait: !words.flag("try"),
            }),
            "release" => semaphore::Operation::Release(claim(script, words)),
            "withdraw" => semaphore::Operation::Withdraw(claim(script, words)),
            "transfer" => {
                let to = script.id(&words.text("to"));
                semaphore::Operation::Transfer(claim(script, words), to)
            }
            "break" => {
                semaphore::Operation::Break { name: words.text("semaphore").into(), reason: "".into() }
            }
            "limit" => {
                let limit = words.number("to").expect("a limit");
                semaphore::Operation::Configure(words.text("semaphore").into(), limit)
            }
            _ => return None,
        }))
    }

    fn outcome(&self, script: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Semaphore(outcome) = outcome else { return None };
        Some(match outcome {
            semaphore::Outcome::Held(held) => format!("held {}", hold(script, held)),
            semaphore::Outcome::Waiting(place) => waiting(script, place),
            semaphore::Outcome::Freed { ended, granted } => {
                format!("freed ended=[{}] granted=[{}]", holds(script, ended), holds(script, granted))
            }
            semaphore::Outcome::Configured { limit, is_new, granted } => {
                let new = if *is_new { "new " } else { "" };
                format!("{new}limit={limit} granted=[{}]", holds(script, granted))
            }
            other @ semaphore::Outcome::BrokenMany { .. } => format!("{other:?}"),
        })
    }

    fn rejection(&self, script: &Script, rejection: &Rejection) -> Option<String> {
        let Rejection::Semaphore(rejection) = rejection else { return None };
        Some(match rejection {
            semaphore::Rejection::Exhausted { blockers: by, free, waiting } => {
                format!("exhausted by=[{}] free={free} waiting={waiting}", holds(script, by))
            }
            other => format!("{other:?}"),
        })
    }

    /// Parses a condition such as `permits pool 4`: the token belongs to a hold of that semaphore.
    fn condition(&self, line: &[&str]) -> Option<Condition> {
        let ["permits", name, token] = line else { return None };
        Some(Condition::PermitsHeld((*name).into(), Revision(token.parse().expect("a number"))))
    }
}

fn claim(script: &mut Script, words: &mut script::CommandArgs) -> PermitClaimRef {
    let semaphore = words.text("semaphore").into();
    let session = script.id(&words.text("session"));
    PermitClaimRef { semaphore, session, token: words.number("token").map(Revision) }
}

fn hold(script: &Script, hold: &Hold) -> String {
    format!("{} permits={} token={}", script.who(hold.session), hold.terms.0, hold.token)
}

fn holds(script: &Script, holds: &[Hold]) -> String {
    holds.iter().map(|held| hold(script, held)).collect::<Vec<_>>().join(", ")
}

fn waiting(script: &Script, place: &SemaphorePosition) -> String {
    format!("waiting position={} behind=[{}]", place.position, holds(script, &place.blockers))
}
