//! Adapts a queue of any kind for the workers, and extracts its operations from the log.

use std::collections::BTreeSet;

use coracle_app::claim::WaitOptions;
use coracle_app::request::read::Freshness;
use coracle_app::resources::queue::{self as app, ConsumeRequest, QUEUE, QueueReceived, ReceiveRequest};
use coracle_app::resources::session;
use coracle_app::stream::hold::HoldOptions;
use coracle_app::{ApiError, App, Caller, generate_session_id};
use coracle_recipes::queue::{
    self, Config, FlowChange, Kind, Message, MessageId, Nack, Operation, Outcome, QueueReceiveOptions,
    Receipt, Receipts, Statistics,
};
use coracle_recipes::topic::{self, Settle};
use coracle_recipes::{self as recipes, RecipeOperation};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, ContentType, Epoch, Millis, Revision, Value};

use super::{
    Job, Logged, Sending, Source, WorkerRequest, call_until_success, described, recipe_call, relay, sent_once,
};
use crate::client::{ResponseSender, awaited};
use crate::ledger::Entry;
use crate::load_context::LoadContext;
use crate::validity;
use crate::verdict::Verdict;

/// A handle to the queue under test.
#[derive(Clone, Copy)]
pub struct Queue {
    name: &'static str,
    kind: Kind,
    single_active: bool,
}

impl Queue {
    pub async fn configure(load_context: &LoadContext, name: &'static str, config: Config) -> Self {
        let queue = Self { name, kind: config.kind, single_active: config.single_active };
        let what = format!("{config:?}");
        let request = async move |app, caller| {
            app::configure(&app, caller, name, config.clone(), FlowChange::default()).await.map(drop)
        };
        call_until_success(&load_context.client("owner"), name, what, request).await;
        queue
    }

    pub async fn read_statistics(
        self,
        app: &App,
        caller: &Caller,
    ) -> Result<(Revision, Statistics), ApiError> {
        app.prepare_read(caller, &QUEUE.selection(self.name)?, Freshness::default()).await?;
        let found = app.read_object(&QUEUE, self.name).await?;
        Ok((found.revision, found.value.ok_or_else(|| app::not_found(self.name))?.statistics))
    }

    pub fn sent_once(self, load_context: &LoadContext, sends: &[Sending]) -> Verdict {
        sent_once(load_context, ("Q1", self.name), sends, |entry| match on_queue(entry, self.name)? {
            (Operation::Send(send), Some(_)) => Some(send.messages[0].value.clone()),
            _ => None,
        })
    }

    /// The IDs of the messages for which an entry has an `op` event, such as `received` or `removed`.
    pub fn messages(self, entry: &Entry, op: &str) -> BTreeSet<MessageId> {
        described(entry, op)
            .filter(|it| it.name == self.name)
            .filter_map(|it| it.item?.parse().ok())
            .collect()
    }
}

/// A message with default options.
pub fn message(value: Value) -> Message {
    let (priority, group, delay, ttl, dedup_id, headers, item) = Default::default();
    Message {
        value,
        content_type: ContentType::Binary,
        priority,
        group,
        delay,
        ttl,
        dedup_id,
        headers,
        item,
        trace: None,
    }
}

/// The operation on this queue in an entry, and its outcome unless it was rejected.
pub fn on_queue(entry: &Entry, name: &str) -> Option<(Operation, Option<Outcome>)> {
    let (recipes::Operation::Queue(operation), outcome) = recipe_call(entry)? else { return None };
    let queue = match &operation {
        Operation::Send(it) => &it.queue,
        Operation::Receive(it) => &it.queue,
        Operation::Control(it) => &it.queue,
        Operation::Ack(it) | Operation::Nack(it, _) | Operation::Renew(it, _) => &it.queue,
        Operation::Collect(queue, _)
        | Operation::Leave(queue, _)
        | Operation::Pause { queue, .. }
        | Operation::Purge { queue, .. } => queue,
        _ => return None,
    };
    (**queue == *name).then(|| (operation, outcome.and_then(Operation::outcome)))
}

fn terms(worker_request: WorkerRequest<Queue>, bound: bool) -> QueueReceiveOptions {
    QueueReceiveOptions {
        max: worker_request.max,
        visibility: worker_request.visibility,
        bound,
        at_most_once: worker_request.at_most_once,
        node: None,
    }
}

fn jobs(QueueReceived { delivered, batches, .. }: QueueReceived) -> Vec<Job<Queue>> {
    let job = |it: queue::Delivery| Job {
        receipt: Receipt { id: it.id, delivery: it.delivery },
        body: it.value,
        items: batches.get(&it.id).into_iter().flatten().map(|item| item.read().value).collect(),
        is_plain: it.until.is_some() && delivered.session.is_none(),
    };
    delivered.messages.into_iter().map(job).collect()
}

impl Source for Queue {
    type Receipt = Receipt;

    fn name(self) -> &'static str {
        self.name
    }

    fn is_exclusive(self) -> bool {
        self.single_active
    }

    fn may_lose(self) -> bool {
        self.kind != Kind::Barrier
    }

    async fn receive(
        self,
        app: &App,
        caller: Caller,
        worker_request: WorkerRequest<Self>,
    ) -> Result<Vec<Job<Self>>, ApiError> {
        let (attach, private) = worker_request.ttl.map(|ttl| session::private(Epoch::FIRST, ttl)).unzip();
        let time_limit = WaitOptions {
            attach: attach.unwrap_or(Attach::None),
            private,
            wait: Some(worker_request.wait),
            keep: false,
        };
        let terms = terms(worker_request, private.is_some());
        let acks = Vec::from_iter(worker_request.ack);
        let request = ReceiveRequest { queue: self.name.into(), terms, acks, owner: None };
        let arrival = caller.received;
        let received = awaited(app::receive(app, caller, time_limit, request).await?).await?.outcome;
        if let Some((session, valid_for)) = received.delivered.session.zip(received.valid_for) {
            validity::record("a receive", session, arrival + received.waited, valid_for.as_duration());
        }
        Ok(jobs(received))
    }

    async fn consume(
        self,
        app: &App,
        caller: Caller,
        hold: HoldOptions,
        worker_request: WorkerRequest<Self>,
        out: ResponseSender<Job<Self>>,
    ) -> Result<(), ApiError> {
        let open = OpenSession::new(generate_session_id(Epoch::FIRST), Millis(hold.ttl.as_millis()));
        let wanted = ConsumeRequest {
            queue: self.name.into(),
            terms: terms(worker_request, true),
            open,
            wait: None,
            owner: None,
        };
        relay(app::consume(app, caller, hold, app.admit_stream()?, wanted).await?.outcome, out, jobs).await
    }

    async fn settle(
        self,
        app: &App,
        caller: Caller,
        receipt: Receipt,
        how: Settle,
    ) -> Result<bool, ApiError> {
        let receipts = Receipts { queue: self.name.into(), receipts: vec![receipt], all: false };
        let done = match how {
            Settle::Ack => app::ack(app, caller, receipts).await,
            Settle::Renew(visibility) => app::renew(app, caller, receipts, visibility).await,
            Settle::Nack(topic::Nack { delay, uncounted, fatal, reason }) => {
                let delay = (delay.0 > 0).then_some(delay);
                app::nack(app, caller, receipts, Nack { delay, uncounted, fatal, reason }).await
            }
        };
        Ok(done?.outcome.current == [true])
    }

    async fn left(self, app: &App, caller: Caller) -> Result<u64, ApiError> {
        let (_, it) = self.read_statistics(app, &caller).await?;
        Ok(it.ready + it.blocked + it.delayed + it.in_flight)
    }

    fn logged(self, entry: &Entry) -> Option<Logged<Self>> {
        let (operation, outcome) = on_queue(entry, self.name)?;
        let (receipts, how) = match operation {
            Operation::Receive(it) => (it.acks, Settle::Ack),
            Operation::Ack(it) => (it.receipts, Settle::Ack),
            Operation::Renew(it, visibility) => (it.receipts, Settle::Renew(visibility)),
            Operation::Nack(it, Nack { delay, uncounted, fatal, reason }) => (
                it.receipts,
                Settle::Nack(topic::Nack { delay: delay.unwrap_or_default(), uncounted, fatal, reason }),
            ),
            _ => (Vec::new(), Settle::Ack),
        };
        let (were_current, handed) = match outcome? {
            Outcome::Delivered(delivered) => {
                (delivered.acked.clone(), jobs(QueueReceived { delivered, ..QueueReceived::default() }))
            }
            Outcome::Waiting { acked: were_current, .. } | Outcome::Settled { were_current, .. } => {
                (were_current, Vec::new())
            }
            _ => return None,
        };
        Some(Logged { receipts: receipts.into_iter().zip(were_current).collect(), how, handed })
    }
}

#[cfg(test)]
mod tests {
    use coracle_app::stream::hold::HoldStreamFrame;

    use super::*;
    use crate::load::Load;
    use crate::load::messaging::CALL_TIMEOUT;
    use crate::{Plan, PlanOverrides, simulate};

    /// Regression: a stream renewed its session only when it was idle.
    #[test]
    fn busy_stream_keeps_renewing_its_session() {
        static LOAD: Load =
            Load { name: "busy", run: |load_context| Box::pin(consume_a_backlog(load_context)) };
        let plan =
            Plan { loads: vec![&LOAD], faults: Vec::new(), ..Plan::generate(1, &PlanOverrides::default()) };
        assert_eq!(simulate(&plan).violation(), None);
    }

    async fn consume_a_backlog(load_context: LoadContext) -> Verdict {
        let script = async |app: App, caller: Caller| {
            let queue = Box::<str>::from("backlog");
            let messages = vec![message(vec![1].into()); 60];
            app::send(
                &app,
                caller.clone(),
                queue::Send {
                    queue: queue.clone(),
                    messages,
                    attach: Attach::None,
                    generation: None,
                    replaces: None,
                },
            )
            .await?;
            let terms =
                QueueReceiveOptions { max: 1, visibility: None, bound: true, at_most_once: true, node: None };
            let hold = HoldOptions { ttl: CALL_TIMEOUT.into(), expire_at_once: false };
            let open = OpenSession::new(generate_session_id(Epoch::FIRST), Millis(hold.ttl.as_millis()));
            let wanted = ConsumeRequest { queue, terms, open, wait: None, owner: None };
            let mut stream = app::consume(&app, caller, hold, app.admit_stream()?, wanted).await?.outcome;
            let mut got = 0;
            while got < 60
                && let Some(frames) = stream.next().await
            {
                got += frames.iter().filter(|frame| matches!(frame, HoldStreamFrame::Resource(_))).count();
                tokio::time::sleep(CALL_TIMEOUT / 10).await;
            }
            Ok(got)
        };
        load_context.faults_ended().await;
        assert_eq!(
            load_context
                .client("worker")
                .call("backlog", "consume", 60 * CALL_TIMEOUT, script)
                .await
                .success(),
            Some(&60)
        );
        Ok(())
    }
}
