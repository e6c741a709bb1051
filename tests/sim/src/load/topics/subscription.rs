//! Adapts the subscription for the workers, and extracts its operations from the log.

use coracle_app::request::read::Freshness;
use coracle_app::resources::session;
use coracle_app::resources::topic::{self as app, TopicStart};
use coracle_app::stream::hold::HoldOptions;
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::topic::{
    self, Delivery, Mode, Operation, Outcome, Receipt, Receive, Received, Settings, Settle, SubscriptionName,
};
use coracle_store::{Attach, Epoch, Millis};

use super::model::on_topics;
use super::{NAME, SUBJECTS};
use crate::client::{Client, ResponseSender, awaited};
use crate::ledger::Entry;
use crate::load::messaging::{Job, Logged, Source, WorkerRequest, call_until_success, relay};
use crate::validity;

pub const VISIBILITY: Millis = Millis(1200);

/// A handle to the subscription under test.
#[derive(Debug, Clone, Copy)]
pub struct Subscription {
    pub subject: &'static str,
    pub max_deliveries: u64,
    mode: Mode,
}

impl Subscription {
    pub async fn make(client: &Client) -> Self {
        let rng = &client.rng;
        // The model does not cover suspects, which need at least three deliveries (`docs/internals/design/recipes.md`).
        let mode = if rng.chance(0.2) { Mode::Exclusive } else { Mode::Shared };
        let max_deliveries = rng.pick(&[0, 2, 2]);
        let it = Self { subject: rng.pick(&SUBJECTS), max_deliveries, mode };
        let request = async move |app, caller| {
            let settings = Settings { mode, visibility: VISIBILITY, max_deliveries, ..Settings::default() };
            let change = topic::SettingsChange::replacing(settings);
            app::subscribe(&app, caller, it.full_name(), change, TopicStart::First).await.map(drop)
        };
        call_until_success(client, NAME, format!("{it:?}"), request).await;
        it
    }

    fn full_name(self) -> SubscriptionName {
        SubscriptionName { subject: self.subject.into(), name: "archive".into() }
    }

    fn wanted(self, worker_request: WorkerRequest<Self>) -> Receive {
        Receive {
            from: self.full_name(),
            attach: worker_request.ttl.map_or(Attach::None, |ttl| session::private(Epoch::FIRST, ttl).0),
            max: worker_request.max.into(),
            visibility: worker_request.visibility,
            acks: Vec::from_iter(worker_request.ack),
            ack: worker_request.at_most_once,
            owner: None,
        }
    }
}

fn jobs(Received { deliveries, session, .. }: Received) -> Vec<Job<Subscription>> {
    let job = |Delivery { receipt, message, until, .. }| Job {
        receipt,
        body: message.body,
        items: Vec::new(),
        is_plain: until.is_some() && session.is_none(),
    };
    deliveries.into_iter().map(job).collect()
}

impl Source for Subscription {
    type Receipt = Receipt;

    fn name(self) -> &'static str {
        NAME
    }

    fn is_exclusive(self) -> bool {
        self.mode == Mode::Exclusive
    }

    fn may_lose(self) -> bool {
        true
    }

    async fn receive(
        self,
        app: &App,
        caller: Caller,
        worker_request: WorkerRequest<Self>,
    ) -> Result<Vec<Job<Self>>, ApiError> {
        let arrival = caller.received;
        let deferred = app::receive(app, caller, self.wanted(worker_request), worker_request.wait).await?;
        let outcome = awaited(deferred).await?.outcome;
        if let Some((session, valid_for)) = outcome.session {
            validity::record("a receive", session, arrival + outcome.waited, valid_for.as_duration());
        }
        Ok(jobs(outcome.received))
    }

    async fn consume(
        self,
        app: &App,
        caller: Caller,
        hold: HoldOptions,
        worker_request: WorkerRequest<Self>,
        out: ResponseSender<Job<Self>>,
    ) -> Result<(), ApiError> {
        let done =
            app::hold(app, caller, hold, app.admit_stream()?, self.wanted(worker_request), None).await?;
        relay(done.outcome, out, |delivered| jobs(delivered.received)).await
    }

    async fn settle(
        self,
        app: &App,
        caller: Caller,
        receipt: Receipt,
        how: Settle,
    ) -> Result<bool, ApiError> {
        Ok(app::settle(app, caller, self.full_name(), vec![receipt], how).await?.outcome.settled == [true])
    }

    async fn left(self, app: &App, caller: Caller) -> Result<u64, ApiError> {
        app.prepare_read(&caller, &topic::message_selection(self.subject), Freshness::default()).await?;
        let (it, _) = app::read_subscription(app, &self.full_name()).await?;
        Ok(it.lag.messages as u64 + it.subscription.in_flight + it.subscription.returned)
    }

    fn logged(self, entry: &Entry) -> Option<Logged<Self>> {
        let (receipts, were_current, how, handed) = match on_topics(entry)? {
            (Operation::Receive(it), Some(Outcome::Received(got))) => {
                (it.acks, got.acks.clone(), Settle::Ack, jobs(got))
            }
            (Operation::Settle { receipts, how, .. }, Some(Outcome::Settled { were_current, .. })) => {
                (receipts, were_current, how, Vec::new())
            }
            _ => return None,
        };
        Some(Logged { receipts: receipts.into_iter().zip(were_current).collect(), how, handed })
    }
}
