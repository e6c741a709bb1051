//! The commands and output format of the golden tests for rate limits.

use coracle_recipes::rate::{self, Rate, Take, Taken};
use coracle_recipes::{Operation, Outcome, Rejection};
use coracle_store::Millis;

use crate::golden::script::{CommandArgs, GoldenCommands, Script};
use crate::queue::golden_commands::span;

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut CommandArgs) -> Option<String> {
        (words.verb == "rates").then(|| format!("{:?}", rate::names(script.store.view(), "", None, 100)))
    }

    fn operation(&self, _: &mut Script, words: &mut CommandArgs) -> Option<Operation> {
        let name = words.maybe("rate")?.into();
        Some(Operation::Rate(match rate(words) {
            Some(rate) => {
                let tokens = words.number("tokens").unwrap_or(1);
                let wait = span(words, "wait").unwrap_or(Millis(0));
                rate::Operation::Take(Take { name, rate, tokens, wait })
            }
            None => rate::Operation::Reset(name),
        }))
    }

    fn outcome(&self, _: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Rate(rate::Outcome::Taken(Taken { allowed, remaining, available_at, .. })) = outcome
        else {
            return None;
        };
        let verdict = if *allowed { "allowed" } else { "denied" };
        Some(format!("{verdict} remaining={remaining} available_at={}ms", available_at.0))
    }

    fn rejection(&self, _: &Script, rejection: &Rejection) -> Option<String> {
        let Rejection::Rate(rate::Rejection::ExceedsBurst { tokens, burst }) = rejection else { return None };
        Some(format!("Rate(ExceedsBurst({tokens}, {burst}))"))
    }
}

/// Parses `count=3 per=1s burst=2`.
pub fn rate(words: &mut CommandArgs) -> Option<Rate> {
    let count = words.number("count")?;
    Some(Rate { count, period: span(words, "per").unwrap(), burst: words.number("burst").unwrap_or(count) })
}
