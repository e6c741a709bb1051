//! The workload for a queue with flow control. After each entry, the queue is within its limits (F3), no group has been
//! served twice while another could be (F4), and no receiver waits for a message that the limits allow (F5).

use std::collections::{BTreeMap, BTreeSet};

use coracle_api::Span;
use coracle_app::claim::WaitOptions;
use coracle_app::resources::queue::{self as app, ReceiveRequest};
use coracle_recipes::queue::{
    self, Config, FlowChange, Message, MessageId, MessageStateKind, Nack, Operation, Outcome,
    QueueReceiveOptions, RateChange, Receipt, Receipts, Send,
};
use coracle_recipes::rate::Rate;
use coracle_store::{Attach, Millis};

use super::messaging::{AT_ONCE, attempt, body, call_once_supported, described};
use super::messaging::{message, on_queue};
use super::rates::RateModel;
use crate::client::{Client, awaited};
use crate::ledger::Entry;
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};

const NAME: &str = "tenants";

type Group = Option<Box<str>>;

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let per_group = rng.draw(1..=3);
    let in_total = rng.draw(2..=5);
    let rate = rng.chance(0.4).then(|| Rate {
        count: rng.draw(5..=20),
        period: Millis(1_000),
        burst: rng.draw(1..=4),
    });
    let flow = FlowChange {
        fair: Some(true),
        group_concurrency: Some(per_group),
        max_in_flight: Some(in_total),
        rate: rate.map(RateChange::To),
        dedup_while_waiting: None,
    };

    let config = Config { visibility: Millis(1_000), max_deliveries: 0, ..Config::default() };
    let configure =
        async move |app, caller| app::configure(&app, caller, NAME, config.clone(), flow).await.map(drop);
    if !call_once_supported(&load_context, NAME, format!("{flow:?}"), configure).await {
        return Ok(());
    }

    futures::join!(
        load_context.callers("tenant", 2..=4, async |client| produce(&load_context, &client).await),
        load_context.callers("server", 2..=4, async |client| {
            while load_context.is_running() {
                work(&client, NAME).await;
            }
        }),
    );

    let limits = (per_group as usize, in_total as usize);
    let mut model = Model { limits, rate: rate.map(RateModel::new), ..Model::default() };
    let ledger = load_context.ledger();
    ledger
        .entries
        .iter()
        .try_for_each(|entry| model.apply(&load_context, entry).map_err(|it| it.during(entry)))
}

async fn produce(load_context: &LoadContext, client: &Client) {
    let rng = &client.rng;
    let mut number = 0;
    while load_context.is_running() {
        number += 1;
        let group: Group = rng.chance(0.8).then(|| client.name.as_str().into());
        let messages = vec![Message { group, ..message(body(client, number)) }; rng.draw(1..=4)];
        let send =
            Send { queue: NAME.into(), messages, attach: Attach::None, generation: None, replaces: None };
        let request = async move |app, caller| app::send(&app, caller, send.clone()).await.map(drop);
        attempt(client, NAME, "send", AT_ONCE, request).await;
        rng.sleep_millis(50..=1_500).await;
    }
}

/// Receives a few messages. Then it acknowledges them, returns them or lets them time out.
pub async fn work(client: &Client, name: &'static str) {
    let rng = &client.rng;
    let wait = Span::from(rng.millis(0..=1_500));
    let terms = QueueReceiveOptions {
        max: rng.draw(1..=3),
        visibility: None,
        bound: false,
        at_most_once: false,
        node: None,
    };
    let receive = async move |app, caller| {
        let options = WaitOptions { attach: Attach::None, private: None, wait: Some(wait), keep: false };
        let request = ReceiveRequest { queue: name.into(), terms, acks: Vec::new(), owner: None };
        let messages =
            awaited(app::receive(&app, caller, options, request).await?).await?.outcome.delivered.messages;
        Ok(messages.iter().map(|it| Receipt { id: it.id, delivery: it.delivery }).collect::<Vec<_>>())
    };

    let receipts =
        attempt(client, name, "receive", wait, receive).await.success().cloned().unwrap_or_default();
    rng.sleep_millis(10..=300).await;
    if receipts.is_empty() || rng.chance(0.05) {
        return;
    }

    let receipts = Receipts { queue: name.into(), receipts, all: false };
    let is_done = rng.chance(0.85);
    let settle = async move |app, caller| {
        if is_done {
            app::ack(&app, caller, receipts.clone()).await.map(drop)
        } else {
            app::nack(&app, caller, receipts.clone(), Nack::default()).await.map(drop)
        }
    };
    attempt(client, name, if is_done { "ack" } else { "nack" }, AT_ONCE, settle).await;
}

#[derive(Default)]
struct Model {
    /// `group_concurrency` and `max_in_flight`.
    limits: (usize, usize),
    rate: Option<RateModel>,
    groups: BTreeMap<MessageId, Group>,
    in_flight: BTreeSet<MessageId>,
    receivers: usize,
    /// For each group that could be served, the others that have been served since.
    overtaken_by: BTreeMap<Group, BTreeSet<Group>>,
}

impl Model {
    fn apply(&mut self, load_context: &LoadContext, entry: &Entry) -> Verdict {
        let ours = |op| described(entry, op).filter(|it| it.name == NAME);
        let ids = |op| ours(op).filter_map(|it| it.item?.parse::<MessageId>().ok());
        if let Some((Operation::Send(send), Some(Outcome::Sent(sent)))) = on_queue(entry, NAME) {
            self.groups.extend(sent.iter().map(|it| (it.id, send.messages[0].group.clone())));
        }

        for event in entry.change.iter().flat_map(|change| &change.events) {
            let Some((moved, MessageStateKind::InFlight)) = queue::state_transition(event) else { continue };
            if let Some(id) = moved.item.filter(|_| moved.name == NAME && moved.op == "left") {
                self.in_flight.retain(|other| other.to_string() != id);
            }
        }
        for id in ids("removed") {
            self.groups.remove(&id);
        }
        self.receivers = self.receivers + ours("waiting").count() - ours("left").count();

        self.in_flight.extend(ids("received"));
        let served: Vec<Group> = ids("received").map(|id| self.groups[&id].clone()).collect();
        if let Some(rate) = self.rate.as_mut().filter(|_| !served.is_empty()) {
            let now = entry.time.0;
            let count = served.len() as u64;
            ensure!(rate.earliest(now, count) == now, "F3", NAME, "{count} deliveries exceed the rate");
            rate.record(now, count);
        }

        self.check_limits()?;
        self.check_turns(load_context, &served)
    }

    fn in_flight_of(&self, group: &Group) -> usize {
        self.in_flight.iter().filter(|id| self.groups[id] == *group).count()
    }

    /// The groups that have a waiting message and are below their limit.
    fn eligible(&self) -> BTreeSet<Group> {
        let waiting = self.groups.iter().filter(|(id, _)| !self.in_flight.contains(id));
        let groups: BTreeSet<&Group> = waiting.map(|(_, group)| group).collect();
        groups
            .into_iter()
            .filter(|it| it.is_none() || self.in_flight_of(it) < self.limits.0)
            .cloned()
            .collect()
    }

    fn check_limits(&self) -> Verdict {
        let (per_group, in_total) = self.limits;
        let count = self.in_flight.len();
        ensure!(count <= in_total, "F3", NAME, "{count} messages are in flight, with a limit of {in_total}");
        for group in self.in_flight.iter().map(|id| &self.groups[id]).filter(|group| group.is_some()) {
            ensure!(
                self.in_flight_of(group) <= per_group,
                "F3",
                NAME,
                "{group:?} has over {per_group} in flight"
            );
        }
        let is_idle =
            self.receivers > 0 && count < in_total && self.rate.is_none() && !self.eligible().is_empty();
        ensure!(!is_idle, "F5", NAME, "a receiver waits, although {:?} can be served", self.eligible());
        Ok(())
    }

    fn check_turns(&mut self, load_context: &LoadContext, served: &[Group]) -> Verdict {
        let eligible = self.eligible();
        self.overtaken_by.retain(|group, _| eligible.contains(group) && !served.contains(group));
        for (waiting, others) in &mut self.overtaken_by {
            for group in served {
                ensure!(
                    others.insert(group.clone()),
                    "F4",
                    NAME,
                    "{group:?} is served twice before {waiting:?}"
                );
                load_context.count("fair queues: a group waited for its turn");
            }
        }
        for group in eligible {
            self.overtaken_by.entry(group).or_default();
        }
        Ok(())
    }
}
