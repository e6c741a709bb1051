//! A group of consumers, which has its own subscription and queue, and records what it has handled.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use coracle_client::api::SubscriptionSpec;
use coracle_client::api::queue::MessageInfo;
use coracle_client::{Coracle, Queue};
use serde_json::json;

use crate::TOPIC;

pub const MAX_DELIVERIES: u32 = 3;
const TIMEOUT: Duration = Duration::from_mins(1);

/// The events of each order, in the sequence in which they were handled.
pub type Events = BTreeMap<String, Vec<String>>;

pub struct Group {
    pub queue: Queue,
    /// The order and the event that the handler fails.
    pub fault: Cell<Option<(&'static str, &'static str)>>,
    pub failures: Cell<u32>,
    handled: RefCell<Events>,
}

impl Group {
    /// Declares the group's queue, and the subscription that fills it.
    pub async fn declare(client: &Coracle, name: &str) -> Result<Self> {
        let queue = client.queue(name);
        let retries = json!({"max_deliveries": MAX_DELIVERIES, "retry": {"min": "200ms", "max": "1s"}});
        queue.declare(&serde_json::from_str(&retries.to_string())?).await?;

        let mut config = SubscriptionSpec::default();
        config.forward_to = Some(name.to_owned());
        client.topic(TOPIC).subscription(name).declare(&config).await?;

        Ok(Self { queue, fault: Cell::default(), failures: Cell::default(), handled: RefCell::default() })
    }

    /// Runs a worker until the group has handled `count` messages in total.
    pub async fn work_until(&self, count: usize) -> Result<()> {
        let is_done = async {
            while self.count() < count {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let worker = self.queue.worker().concurrency(8).with_info();
        let work = Box::pin(worker.run_until(is_done, async |info| self.handle(info).await));

        let name = self.queue.name();
        let ended = tokio::time::timeout(TIMEOUT, work).await;
        Ok(ended.with_context(|| format!("{name} handled only {} of {count} messages", self.count()))??)
    }

    async fn handle(&self, MessageInfo { message, seq, .. }: MessageInfo) -> Result<()> {
        let order = message.group.context("the message has no key")?;
        let event = message.value.as_str().context("the message is no text")?;
        // With different durations, events would overtake each other if the queue allowed it.
        tokio::time::sleep(Duration::from_millis(seq.unwrap_or_default() * 7 % 20)).await;

        if self.fault.get() == Some((&order, event)) {
            self.failures.set(self.failures.get() + 1);
            bail!("the payment provider rejected {order}");
        }
        self.handled.borrow_mut().entry(order).or_default().push(event.to_owned());
        Ok(())
    }

    fn count(&self) -> usize {
        self.handled.borrow().values().map(Vec::len).sum()
    }

    /// Checks that the group has handled exactly these events, and that nothing is left for it.
    pub async fn check(&self, expected: &Events) -> Result<()> {
        let name = self.queue.name();
        let status = self.queue.info().await?;
        ensure!(status.length == 0, "{name} still has {} messages", status.length);
        ensure!(status.dead == 0, "{name} has {} dead letters", status.dead);

        let handled = self.handled.borrow();
        ensure!(*handled == *expected, "{name} handled {handled:?} instead of {expected:?}");
        Ok(())
    }
}
