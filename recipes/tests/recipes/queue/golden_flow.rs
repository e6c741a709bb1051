//! The golden test commands for a queue's flow control.

use coracle_recipes::queue::{self, FlowChange, RateChange};
use coracle_recipes::{Operation, rate};

use super::golden_commands::config;
use crate::golden::script::{CommandArgs, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut CommandArgs) -> Option<String> {
        if words.verb != "why" {
            return None;
        }
        let query = queue::MessageQuery { state: None, after: None, limit: 100 };
        let messages = queue::messages(script.store.view(), &words.text("queue"), &query);
        let line = |it: &queue::MessageDetails| {
            let why = it.waiting_for.map_or("in flight".into(), |why| format!("{why:?}"));
            format!("{}: {why}", String::from_utf8_lossy(&it.value))
        };
        Some(messages.iter().map(line).collect::<Vec<_>>().join("\n"))
    }

    fn operation(&self, _: &mut Script, words: &mut CommandArgs) -> Option<Operation> {
        if words.verb != "flow" {
            return None;
        }
        let rate = crate::rate::golden_commands::rate(words).map(|rate: rate::Rate| RateChange::To(rate));
        let change = FlowChange {
            fair: words.maybe("order").map(|order| order == "fair"),
            group_concurrency: words.number("group_concurrency").map(|it| it.try_into().unwrap()),
            max_in_flight: words.number("max_in_flight").map(|it| it.try_into().unwrap()),
            rate: rate.or(words.flag("unlimited").then_some(RateChange::Unlimited)),
            dedup_while_waiting: words.maybe("dedup").map(|dedup| dedup == "while_waiting"),
        };
        Some(
            queue::Operation::ConfigureFlow {
                queue: words.text("queue").into(),
                config: config(words).into(),
                flow: change,
            }
            .into(),
        )
    }
}
