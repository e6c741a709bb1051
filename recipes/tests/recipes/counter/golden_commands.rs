//! The commands and output format of the golden tests for counters.

use coracle_recipes::counter::{self, Counter, Set};
use coracle_recipes::{Condition, Operation, Outcome, Rejection};
use coracle_store::Revision;
use coracle_store::command::{Comparison, Precondition};

use crate::golden::script::{self, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<String> {
        let view = script.store.view();
        match words.verb.as_str() {
            "value" if words.has("counter") => {
                let Counter { value, revision } = counter::read(view, &words.text("counter"));
                Some(format!("{value} revision={revision}"))
            }
            "counters" => Some(format!("{:?}", counter::names(view, "", None, 100))),
            _ => None,
        }
    }

    fn operation(&self, _: &mut Script, words: &mut script::CommandArgs) -> Option<Operation> {
        if !words.has("counter") {
            return None;
        }
        let name = words.text("counter");
        Some(match words.verb.as_str() {
            "add" => {
                let delta = signed(words, "delta").unwrap_or(1);
                counter::add(&name, delta, signed(words, "min"), signed(words, "max"))
            }
            "set" => {
                let value = signed(words, "value").expect("value=");
                let precondition = precondition(words);
                Operation::Counter(counter::Operation::Set(Set { counter: name.into(), value, precondition }))
            }
            "delete" => Operation::Counter(counter::Operation::Delete(name.into(), precondition(words))),
            other => panic!("{other} is not for counters"),
        })
    }

    fn outcome(&self, _: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Counter(counter::Outcome::Value { value, previous }) = outcome else { return None };
        Some(format!("{value} previous={previous}"))
    }

    fn rejection(&self, _: &Script, rejection: &Rejection) -> Option<String> {
        let Rejection::Counter(rejection) = rejection else { return None };
        Some(match rejection {
            counter::Rejection::OutOfRange { value, min, max } => {
                format!("out of range value={value} min={min} max={max}")
            }
            counter::Rejection::Changed(value, revision) => {
                format!("changed value={value} revision={revision}")
            }
        })
    }

    /// Parses a condition such as `counter sold < 10`.
    fn condition(&self, line: &[&str]) -> Option<Condition> {
        let ["counter", name, is, than] = line else { return None };
        let is = match *is {
            "=" => Comparison::Equal,
            "!=" => Comparison::NotEqual,
            "<" => Comparison::Less,
            ">" => Comparison::Greater,
            other => panic!("{other} is no comparison"),
        };
        Some(Condition::Counter {
            name: (*name).into(),
            comparison: is,
            than: than.parse().expect("a number"),
        })
    }
}

fn signed(words: &mut script::CommandArgs, name: &str) -> Option<i64> {
    words.maybe(name).map(|text| text.parse().expect("a whole number"))
}

fn precondition(words: &mut script::CommandArgs) -> Precondition {
    match words.maybe("if").as_deref() {
        None => Precondition::None,
        Some("absent") => Precondition::Absent,
        Some("present") => Precondition::Present,
        Some(revision) => Precondition::Matches(Revision(revision.parse().expect("a revision"))),
    }
}
