//! The console, which publishes orders and observes the plant only through streams.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use coracle_client::api::{EventInfo, PublishItem, Value};
use coracle_client::{Coracle, Error, MessageUpdate, Messages, WatchUpdate, Watcher};
use futures::StreamExt;

use crate::{GOODS, NOTES, ORDERS, PARTS, PLANT, PROGRAMS};

/// Silence for this long means that something hangs. It is much longer than a TTL plus an election.
const SILENCE_MAX: Duration = Duration::from_mins(1);

pub struct Console {
    client: Coracle,
    events: Watcher<serde_json::Value>,
    goods: Messages,
    notes: Messages,
    ordered: usize,
    pub seen: Observations,
}

/// What the console has observed.
#[derive(Debug, Default)]
pub struct Observations {
    synced: bool,
    /// The names of the registered workers.
    pub present: BTreeSet<String>,
    /// The names of the workers that disappeared without deregistering.
    pub gone: BTreeSet<String>,
    /// The last progress that each worker reported, and its number of reports.
    progress: BTreeMap<String, (u8, String)>,
    told: BTreeMap<String, usize>,
    /// Deliveries that were requeued.
    pub returned: usize,
    /// The worker that made each good.
    pub goods: BTreeMap<String, String>,
    notes: BTreeMap<String, String>,
}

impl Observations {
    pub fn percent(&self, name: &str) -> Option<u8> {
        self.progress.get(name).map(|(percent, _)| *percent)
    }

    pub fn note(&self, name: &str) -> Option<String> {
        self.progress.get(name).map(|(_, note)| note.clone())
    }

    pub fn works_by(&self, name: &str, setting: &str) -> bool {
        self.notes.get(name).is_some_and(|noted| noted == setting)
    }

    fn event(&mut self, event: &EventInfo) {
        if event.family == "topics" && event.op == "returned" {
            self.returned += 1;
        }

        let name = event.owner.as_deref().and_then(|name| name.strip_prefix(PLANT));
        if event.family != "sessions" {
            return;
        }
        let Some(name) = name.map(str::to_owned) else { return };
        match event.op.as_str() {
            "opened" => drop(self.present.insert(name)),
            "updated" => {
                if let Some(progress) = &event.progress {
                    *self.told.entry(name.clone()).or_default() += 1;
                    let note = progress.note.clone().unwrap_or_default();
                    self.progress.insert(name, (progress.percent, note));
                }
            }
            "expired" => {
                self.present.remove(&name);
                self.gone.insert(name);
            }
            _ => {}
        }
    }
}

impl Console {
    pub fn open(client: &Coracle) -> Self {
        Self {
            client: client.clone(),
            events: client.events(None).filter("prefix", PLANT).start_now(),
            goods: client.topic(GOODS).subscribe().from_first(),
            notes: client.topic(NOTES).subscribe().from_first(),
            ordered: 0,
            seen: Observations::default(),
        }
    }

    /// Waits until the event stream has started.
    pub async fn synced(&mut self) -> Result<()> {
        self.until("the stream of events has begun", |seen| seen.synced).await
    }

    /// Publishes the given number of orders in one batch.
    pub async fn order(&mut self, count: usize) -> Result<()> {
        let item = |number: usize| PublishItem {
            key: Some(format!("order-{number}")),
            ttl: None,
            headers: BTreeMap::new(),
            value: Value::from(""),
        };
        let items = (self.ordered..self.ordered + count).map(item).collect();
        self.ordered += count;
        let published = self.client.topic(ORDERS).publish_all(items).await?;
        println!("ordered   {count}, up to seq {} of {ORDERS}", published.seq);
        Ok(())
    }

    /// Processes events until the condition holds.
    pub async fn until(&mut self, what: &str, so: impl Fn(&Observations) -> bool) -> Result<()> {
        let wait = async {
            while !so(&self.seen) {
                tokio::select! {
                    update = self.events.next() => self.seen.events(update)?,
                    update = self.goods.next() => table(&mut self.seen.goods, update)?,
                    update = self.notes.next() => table(&mut self.seen.notes, update)?,
                }
            }
            anyhow::Ok(())
        };
        let waited = tokio::time::timeout(SILENCE_MAX, wait).await;
        match waited {
            Ok(done) => done,
            Err(_) => bail!("not within {SILENCE_MAX:?}: {what}; the console knows {:?}", self.seen),
        }
    }

    /// Checks the conditions that must hold at the end.
    pub async fn check(&mut self, orders: usize, living: &[&str]) -> Result<()> {
        let expected: BTreeSet<String> = (0..orders).map(|number| format!("order-{number}")).collect();
        let made: BTreeSet<String> = self.seen.goods.keys().cloned().collect();
        ensure!(
            made == expected,
            "goods are not what was ordered: {:?}",
            made.symmetric_difference(&expected)
        );

        let kept = self.client.topic(GOODS).show().await?.messages;
        ensure!(kept == orders as u64, "the table of goods has {kept} entries");
        for name in living {
            let counted = self.seen.told.get(*name).copied().unwrap_or(0);
            ensure!(counted > 0, "{name} never reported progress");
        }

        let registered = self.client.kv().list(PROGRAMS).read_all().await?;
        let registered: Vec<_> = registered.items.iter().filter_map(|entry| entry.key.as_str()).collect();
        let expected: Vec<String> = living.iter().map(|name| format!("{PROGRAMS}{name}")).collect();
        ensure!(registered == expected, "unexpected set of registered workers: {registered:?}");

        ensure!(self.seen.returned > 0, "no message of the killed worker was redelivered");
        let counted: usize = self.seen.told.values().sum();
        println!("observed  {counted} progress reports, {} requeued deliveries", self.seen.returned);
        self.drained().await
    }

    /// Waits until nothing is in flight. Workers acknowledge with their next receive, so that takes a moment.
    async fn drained(&self) -> Result<()> {
        for (topic, name) in [(ORDERS, "fetch"), (PARTS, "press")] {
            let end = tokio::time::Instant::now() + SILENCE_MAX;
            loop {
                let it = self.client.topic(topic).subscription(name).info().await?;
                if it.lag + it.in_flight + it.returned == 0 {
                    ensure!(it.dead == 0 && it.gaps == 0, "{name}: {} dead, {} gaps", it.dead, it.gaps);
                    println!("drained   {name}: {} deliveries for {} acknowledged", it.delivered, it.acked);
                    break;
                }
                ensure!(tokio::time::Instant::now() < end, "{name} still has {} in flight", it.in_flight);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }
}

impl Observations {
    fn events(&mut self, update: Option<Result<WatchUpdate<serde_json::Value>, Error>>) -> Result<()> {
        match update.context("the stream of events ended")?? {
            WatchUpdate::Synced { .. } => self.synced = true,
            WatchUpdate::Change { events, .. } => events.iter().for_each(|event| self.event(event)),
            WatchUpdate::Gap { from, to, .. } => bail!("events after {from} up to {to} are missing"),
            _ => {}
        }
        Ok(())
    }
}

/// Reads a table of current values from its stream.
fn table(values: &mut BTreeMap<String, String>, update: Option<Result<MessageUpdate, Error>>) -> Result<()> {
    if let MessageUpdate::Messages { messages, .. } = update.context("a stream of messages ended")?? {
        for message in messages {
            let value = String::from_utf8_lossy(&message.value.bytes).into_owned();
            values.insert(message.key.context("a value without a key")?, value);
        }
    }
    Ok(())
}
