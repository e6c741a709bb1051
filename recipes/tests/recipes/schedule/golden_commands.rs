//! The commands and output format of the golden tests for schedules. The scripts play the leader, with times in seconds.

use std::fmt::Write as _;

use coracle_recipes::schedule::{self, Action, CatchUp, Definition, Overlap, Step, Target, Timing};
use coracle_recipes::{Operation, Outcome};
use coracle_store::{ContentType, Millis, Revision, Timestamp};

use crate::golden::script::{CommandArgs, GoldenCommands, Script};
use crate::queue::golden_commands::span;

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut CommandArgs) -> Option<String> {
        let view = script.store.view();
        match words.verb.as_str() {
            "schedules" => {
                let due: Vec<_> =
                    schedule::due(view).map(|(at, name)| format!("{name} at {}ms", at.0)).collect();
                Some(format!("{:?} due={due:?}", schedule::names(view, "", None, 100)))
            }
            "runs" => {
                let state = schedule::read_state(view, &words.text("schedule")).unwrap();
                let next: Vec<_> = state.upcoming.iter().map(|time| time.0 / 1_000).collect();
                let mut text = format!(
                    "next={next:?} blocked={:?} attention={}",
                    state.blocked,
                    !state.paused && (state.blocked.is_some() || state.bad_run().is_some())
                );
                for run in &state.runs {
                    let _ = write!(text, "\n- {}s {:?} count={}", run.time.0 / 1_000, run.state, run.count);
                    if let Some((attempts, started)) = run.attempts.zip(run.started) {
                        let _ = write!(text, " attempts={attempts} started={}s", started.0 / 1_000);
                    }
                    text.extend(run.reason.iter().map(|reason| format!(" reason={reason:?}")));
                }
                Some(text)
            }
            _ => None,
        }
    }

    fn operation(&self, script: &mut Script, words: &mut CommandArgs) -> Option<Operation> {
        let name: Box<str> = words.maybe("schedule")?.into();
        let next: Vec<_> =
            words.list("next").iter().map(|it| Timestamp(it.parse::<u64>().unwrap() * 1_000)).collect();
        let time = |words: &mut CommandArgs, name| Timestamp(words.number(name).unwrap() * 1_000);
        let timing = Timing::Every(span(words, "every").unwrap_or(Millis(10_000)));
        let action = match words.verb.as_str() {
            "define" => {
                return Some(
                    schedule::Operation::Put { name, definition: definition(words, timing), times: next }
                        .into(),
                );
            }
            "pause" => return Some(schedule::Operation::Pause(name).into()),
            "resume" => return Some(schedule::Operation::Resume { name, timing, times: next }.into()),
            "trigger" => return Some(schedule::Operation::Trigger { name, time: "now".into() }.into()),
            "delete" => return Some(schedule::Operation::Delete(name).into()),
            "fire" => Action::Fire("due".into(), next),
            "miss" => Action::Miss {
                count: words.number("count").unwrap(),
                last: time(words, "last"),
                following: next,
            },
            "postpone" => Action::Postpone(words.text("reason").into()),
            other => panic!("{other} is no operation of a schedule"),
        };
        let current = || schedule::read(script.store.view(), &name).map_or_default(|it| it.defined);
        let defined = words.number("defined").map_or_else(current, Revision);
        Some(schedule::Operation::Step(Step { name, defined, due: time(words, "due"), action }).into())
    }

    fn outcome(&self, _: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Schedule(outcome) = outcome else { return None };
        Some(match outcome {
            schedule::Outcome::Triggered(run) => format!("triggered {:?}", run.state),
            other => format!("{other:?}"),
        })
    }
}

pub fn plain_definition(timing: Timing) -> Definition {
    Definition {
        timing,
        target: Target::Queue("q".into()),
        value: b"job".to_vec().into(),
        content_type: ContentType::Text,
        overlap: Overlap::Skip,
        catch_up: CatchUp::Last,
        grace: Millis(60_000),
        jitter: Millis(0),
        starting_deadline: None,
        max_attempts: None,
        priority: None,
    }
}

fn definition(words: &mut CommandArgs, timing: Timing) -> Definition {
    let plain = plain_definition(timing);
    Definition {
        target: words.maybe("to_topic").map_or(plain.target.clone(), |name| Target::Topic(name.into())),
        overlap: match words.maybe("overlap").as_deref() {
            None => Overlap::Skip,
            Some("queue") => Overlap::Queue,
            Some(_) => Overlap::Allow,
        },
        jitter: span(words, "jitter").unwrap_or(Millis(0)),
        starting_deadline: span(words, "starting_deadline"),
        max_attempts: words.number("max_attempts").map(|limit| limit.try_into().unwrap()),
        priority: words.number("priority").map(|priority| priority.try_into().unwrap()),
        ..plain
    }
}
