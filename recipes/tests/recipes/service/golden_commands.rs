//! The commands and output format of the golden tests for services.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use coracle_recipes::service::{
    self, Filter, Instance, InstanceDescription, InstanceRef, InstanceUpdate, Liveness, PickContext,
    PickRequest, Pool, Register, Settings, Status, Strategy,
};
use coracle_recipes::{Condition, Operation, Outcome, Rejection};
use coracle_store::{Attach, Millis, ResourceType, Revision};

use crate::golden::script::{self, GoldenCommands, Script};

pub struct Commands;

impl GoldenCommands for Commands {
    fn query(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<String> {
        if !words.has("service") {
            return None;
        }
        let view = script.store.view();
        Some(match words.verb.as_str() {
            "instances" => {
                let filter = filter(words);
                let mut text = String::new();
                let name = words.text("service");
                for (id, instance) in service::instances(view, &name, None).map(|row| row.read()) {
                    if filter.admits(&instance) {
                        let _ = writeln!(text, "{id} {}", shown(script, &instance));
                    }
                }
                let service_state = service::read(view, &name);
                let _ = writeln!(
                    text,
                    "instances={} up={} ejected={}",
                    service_state.instances, service_state.up, service_state.ejected
                );
                text
            }
            "pick" => {
                let name = words.text("service");
                let filter = filter(words);
                let times = words.number("times").unwrap_or(1);
                let now = words.number("now").map_or(view.now(), coracle_store::Timestamp);
                let pick_request = pick_request(words);
                let mut pool = Pool::of(view, &name, filter);
                let mut picks = Vec::new();
                let mut cursor = 0;
                for random in 0..times {
                    let picked = pool.pick(&pick_request, PickContext { cursor, random, now });
                    cursor = picked.cursor;
                    let ids: Vec<&str> = picked.candidates.iter().map(|candidate| &*candidate.id).collect();
                    let degraded = if picked.degraded { " degraded" } else { "" };
                    let ids = if ids.is_empty() { "nobody".into() } else { ids.join(" ") };
                    picks.push(format!("{ids}{degraded}"));
                }
                picks.join(", ")
            }
            "rows" => {
                words.text("service");
                let count = |family| view.scan(family, &[]).count();
                format!(
                    "{} keys of services, {} timers",
                    count(service::RESOURCE_TYPE),
                    count(ResourceType(b't'))
                )
            }
            _ => return None,
        })
    }

    fn operation(&self, script: &mut Script, words: &mut script::CommandArgs) -> Option<Operation> {
        if !words.has("service") {
            return None;
        }
        let service = words.text("service").into();
        let operation = match words.verb.as_str() {
            "configure" => service::Operation::Configure(service, settings(words)),
            "reset" => service::Operation::Reset(service),
            "register" => service::Operation::Register(Box::new(Register {
                named: named(service, words),
                description: description(words),
                status: words.maybe("status").map_or(Status::Passing, |word| status(&word)),
                note: words.maybe("note").map(Into::into),
                unverified: words.flag("unverified").then_some(true),
                attach: if words.flag("keep") {
                    Attach::Keep
                } else if words.has("session") || words.has("private") {
                    script.attach(words)
                } else {
                    Attach::None
                },
            })),
            "renew" => {
                let news = InstanceUpdate {
                    status: words.maybe("status").map(|word| status(&word)),
                    weight: words.number("weight").map(small),
                    load: words.number("load").map(small),
                    note: words.maybe("note").map(Into::into),
                };
                service::Operation::Renew(named(service, words), news)
            }
            "deregister" => service::Operation::Deregister(named(service, words)),
            "drain" => {
                let deadline = Millis(words.number("deadline").unwrap_or(30_000));
                service::Operation::Drain(named(service, words), deadline)
            }
            "report" => {
                let is_success = words.flag("ok");
                assert!(words.flag("error") != is_success, "either ok or error");
                service::Operation::Report { instance: named(service, words), is_success }
            }
            verb => panic!("{verb} is no word of services"),
        };
        Some(Operation::Service(operation))
    }

    fn outcome(&self, script: &Script, outcome: &Outcome) -> Option<String> {
        let Outcome::Service(outcome) = outcome else { return None };
        Some(match outcome {
            service::Outcome::Registered { instance, is_new } => {
                format!("{} {}", if *is_new { "new" } else { "again" }, shown(script, instance))
            }
            service::Outcome::Changed(instance) => format!("now {}", shown(script, instance)),
            service::Outcome::Deregistered(instance) => format!("gone {}", shown(script, instance)),
            service::Outcome::Configured { is_new } => if *is_new { "new" } else { "ok" }.into(),
        })
    }

    fn rejection(&self, script: &Script, rejection: &Rejection) -> Option<String> {
        let Rejection::Service(rejection) = rejection else { return None };
        Some(match rejection {
            service::Rejection::Lost(session) => format!("lost with {}", script.who(*session)),
            service::Rejection::Replaced(Revision(generation)) => format!("replaced by {generation}"),
            other => format!("{other:?}"),
        })
    }

    fn condition(&self, _: &[&str]) -> Option<Condition> {
        None
    }
}

fn small(number: u64) -> u16 {
    number.try_into().expect("a small number")
}

fn named(service: Box<str>, words: &mut script::CommandArgs) -> InstanceRef {
    let generation = words.number("generation").map(Revision);
    InstanceRef { service, id: words.text("id").into(), generation }
}

fn status(word: &str) -> Status {
    Status::WORDS.iter().find(|(name, _)| *name == word).expect("a status").1
}

fn word(status: Status) -> &'static str {
    Status::WORDS.iter().find(|(_, other)| *other == status).expect("a status").0
}

fn description(words: &mut script::CommandArgs) -> InstanceDescription {
    let texts = |list: Vec<String>| list.into_iter().map(Into::into).collect();
    InstanceDescription {
        address: words.maybe("address").unwrap_or_else(|| "10.0.0.1".into()).into(),
        port: words.number("port").map_or(80, small),
        zone: words.maybe("zone").unwrap_or_default().into(),
        version: words.maybe("version").unwrap_or_default().into(),
        weight: words.number("weight").map_or(100, small),
        tags: texts(words.list("tags")),
        meta: pairs(words.maybe("meta")),
        ..InstanceDescription::default()
    }
}

/// Parses pairs such as `meta=owner.ann`.
fn pairs(text: Option<String>) -> BTreeMap<Box<str>, Box<str>> {
    let pair = |text: String| {
        let (name, value) = text.split_once('.').expect("name.value");
        (name.into(), value.into())
    };
    text.map(pair).into_iter().collect()
}

fn settings(words: &mut script::CommandArgs) -> Settings {
    let default = Settings::default();
    let mut span = |name: &str, default: Millis| words.number(name).map_or(default, Millis);
    let deregister_after = span("deregister_after", default.deregister_after);
    let slow_start = span("slow_start", default.slow_start);
    let eject_for = span("eject_for", default.eject_for);
    Settings {
        protect: words.number("protect").map_or(default.protect, small),
        eject_errors: words.number("eject_errors").map_or(default.eject_errors, small),
        deregister_after,
        slow_start,
        eject_for,
        strategy: None,
    }
}

fn filter(words: &mut script::CommandArgs) -> Filter {
    Filter {
        tags: words.list("tags").into_iter().map(Into::into).collect(),
        meta: pairs(words.maybe("meta")),
        zone: words.maybe("in").map(Into::into),
        version: words.maybe("version").map(Into::into),
        status: words.maybe("status").map(|word| status(&word)),
        healthy: words.flag("healthy"),
    }
}

fn pick_request(words: &mut script::CommandArgs) -> PickRequest {
    PickRequest {
        strategy: words.maybe("strategy").map(|name| match name.as_str() {
            "round_robin" => Strategy::RoundRobin,
            "random" => Strategy::Random,
            "weighted" => Strategy::Weighted,
            "least" => Strategy::Least,
            "sticky" => Strategy::Sticky,
            other => panic!("{other} is not a strategy"),
        }),
        key: words.maybe("key").unwrap_or_default().into(),
        zone: words.maybe("zone").map(Into::into),
        count: words.number("n").map_or(1, |n| usize::try_from(n).expect("small")),
        exclude: words.list("exclude").into_iter().map(Into::into).collect(),
    }
}

fn shown(script: &Script, instance: &Instance) -> String {
    let InstanceDescription { address, port, weight, zone, .. } = &instance.description;
    let mut text = format!("{address}:{port} {} generation={}", word(instance.status()), instance.generation);
    if *weight != 100 {
        let _ = write!(text, " weight={weight}");
    }
    if !zone.is_empty() {
        let _ = write!(text, " zone={zone}");
    }
    if let Some(load) = instance.load {
        let _ = write!(text, " load={load}");
    }
    if let Some(note) = instance.current_note() {
        let _ = write!(text, " note={note}");
    }
    if instance.unverified.is_some() {
        text.push_str(" unverified");
    }
    match instance.liveness {
        Liveness::Permanent => {}
        Liveness::Session(session) => {
            let _ = write!(text, " session={}", script.who(session));
        }
        Liveness::Ttl(session, ttl) => {
            let _ = write!(text, " ttl={}ms by {}", ttl.0, script.who(session));
        }
    }
    for (what, at) in [
        ("up_since", instance.up_since),
        ("drains_since", instance.drain),
        ("lost", instance.lost),
        ("ejected_until", instance.ejected),
        ("leaves", instance.remove_at),
    ] {
        if let Some(at) = at {
            let _ = write!(text, " {what}={}ms", at.0);
        }
    }
    text
}
