//! Generates the commands and fields that feature levels 10 and 11 added. Each run concentrates on one feature.

use coracle_recipes::losses::{Dismiss, Family, Object, Scope};
use coracle_recipes::queue::barrier::{BarrierQueueConfig, Control, ControlAction, DeliveryMode};
use coracle_recipes::service::{self, Maintenance, OverrideChange};
use coracle_recipes::{queue, topic};
use coracle_store::auth::{AuthChange, AuthKeyKind};
use coracle_store::command::{Expiry, OpenSession, Put};
use coracle_store::{Action, Attach, ContentType, Deadline, Millis, Operation};

use super::level_8::one;
use super::{Generator, NAME, ROLES};
use crate::driver::message;

const GATHER: &str = "gather";
pub(super) const TOPIC: &str = "orders.paid";
pub(super) const SUBJECTS: [&str; 2] = [TOPIC, "orders.>"];

impl Generator {
    /// Continues the run with the commands of one feature.
    pub(super) fn issue_level_11(&mut self) {
        let features =
            [Self::deadlines, Self::dedup_ids, Self::named_items, Self::subscriptions, Self::instances];
        let feature = self.pick(&features);
        self.issue_feature(feature);
    }

    fn deadlines(&mut self) -> Action {
        if self.chance(10) {
            let name = self.pick(&ROLES).into();
            let require =
                AuthChange::Require { kind: AuthKeyKind::Role, name, precondition: self.precondition() };
            return Action::Auth(vec![require, self.access_change()]);
        }

        let Operation::Put(put) = self.put() else { unreachable!() };
        let deadline = self.chance(70).then(|| Deadline::After(Millis(1_000 * (1 + self.below(3)))));
        let attach = self.pick(&[Attach::None, Attach::Keep]);
        let keeps_value = self.chance(20).then_some(true);
        Action::One(Operation::Put(Put { attach, deadline, keeps_value, ..put }))
    }

    fn dedup_ids(&mut self) -> Action {
        let dedup_id = self.pick(&["a", "b", "c"]);
        match self.below(8) {
            0 => one(queue::Operation::Cancel(NAME.into(), dedup_id.into())),
            1 => one(Dismiss(Scope::One(Object::Queue(NAME.into())))),
            2 | 3 => receive(NAME),
            _ => {
                let ttl = self.chance(50).then_some(Millis(1_000));
                let message = queue::Message { dedup_id: Some(dedup_id.into()), ttl, ..message() };
                let replaces = self.chance(60).then_some(true);
                one(queue::Operation::Send(queue::Send { replaces, ..send(NAME, message) }))
            }
        }
    }

    fn named_items(&mut self) -> Action {
        let Some(progress) = queue::progress(self.store.view(), GATHER) else {
            let delivery = self.pick(&[DeliveryMode::Work, DeliveryMode::Batch]);
            let barrier =
                Some(BarrierQueueConfig { size: Some(3), delivery, ..BarrierQueueConfig::default() });
            let config = queue::Config { kind: queue::Kind::Barrier, barrier, ..queue::Config::default() };
            return one(queue::Operation::Configure(GATHER.into(), Some(config)));
        };

        match self.below(10) {
            0 => {
                let act = ControlAction::Break("late".into(), None);
                one(queue::Operation::Control(Control { queue: GATHER.into(), token: None, act }))
            }
            1 => one(queue::Operation::Redrive { queue: GATHER.into(), to: None, limit: 10, after: None }),
            2 | 3 => receive(GATHER),
            _ => {
                let message =
                    queue::Message { item: Some(self.pick(&["a", "b", "c", "d"]).into()), ..message() };
                let generation = self.chance(70).then_some(progress.filling.number);
                one(queue::Operation::Send(queue::Send { generation, ..send(GATHER, message) }))
            }
        }
    }

    fn subscriptions(&mut self) -> Action {
        let name = topic::SubscriptionName {
            subject: self.pick(&SUBJECTS).into(),
            name: self.pick(&["a", "b"]).into(),
        };
        match self.below(14) {
            0 | 1 => {
                let retention = topic::Retention { max_messages: Some(2), ..topic::Retention::default() };
                one(topic::Operation::Configure(TOPIC.into(), Some(retention)))
            }
            2..=4 => {
                let filter = self.chance(30).then(|| "eu".into());
                let forward_to = self.chance(30).then(|| NAME.into());
                let change = topic::SettingsChange { filter, forward_to, ..topic::SettingsChange::default() };
                one(topic::Operation::Declare { name, change, start: topic::Start::New })
            }
            5 => {
                let visibility = Some(Millis(1_000));
                let attach = Attach::None;
                one(topic::Operation::Receive(topic::Receive {
                    from: name,
                    attach,
                    max: 2,
                    visibility,
                    acks: Vec::new(),
                    ack: false,
                    owner: None,
                }))
            }
            6 => {
                let scopes =
                    [Scope::One(Object::Subscription(name)), Scope::Prefix(Family::Topics, "orders".into())];
                one(Dismiss(self.pick(&scopes)))
            }
            _ => self.publish(),
        }
    }

    pub(super) fn publish(&mut self) -> Action {
        let message = topic::NewTopicMessage {
            key: Some(self.pick(&["eu", "us"]).into()),
            ttl: self.chance(20).then_some(Millis(1_000)),
            headers: Vec::new(),
            content_type: ContentType::Text,
            body: self.value(),
            dead: None,
            trace: None,
        };
        one(topic::Operation::Publish(topic::Publish {
            topic: TOPIC.into(),
            messages: vec![message],
            expect_last_seq: None,
        }))
    }

    fn instances(&mut self) -> Action {
        let named = service::InstanceRef { service: NAME.into(), id: "a".into(), generation: None };
        let session = self.session();
        match self.below(9) {
            0 => {
                let settings =
                    service::Settings { deregister_after: Millis(0), ..service::Settings::default() };
                one(service::Operation::Configure(NAME.into(), settings))
            }
            1 | 2 => {
                let instance = service::instance(self.store.view(), NAME, "a");
                let session = instance.and_then(|it| it.session()).unwrap_or(session);
                Action::Expire(vec![Expiry { session, generation: 1 }])
            }
            3 => one(Dismiss(Scope::One(Object::Service(NAME.into())))),
            4 => {
                let maintenance = self.chance(60).then(|| Maintenance { note: Some("new disk".into()) });
                one(service::Operation::Override(named, OverrideChange::Maintenance(maintenance)))
            }
            5 => {
                one(service::Operation::Override(named, OverrideChange::Weight(self.pick(&[None, Some(5)]))))
            }
            _ => {
                let id = coracle_store::SessionId(1_000 + self.store.revision().0);
                one(service::Operation::Register(Box::new(service::Register {
                    named,
                    description: service::InstanceDescription { address: "h".into(), ..Default::default() },
                    status: service::Status::Passing,
                    attach: Attach::Private(OpenSession::new(id, Millis(5_000))),
                    note: None,
                    unverified: None,
                })))
            }
        }
    }
}

pub(super) fn send(queue: &str, message: queue::Message) -> queue::Send {
    queue::Send {
        queue: queue.into(),
        messages: vec![message],
        attach: Attach::None,
        generation: None,
        replaces: None,
    }
}

pub(super) fn receive(queue: &str) -> Action {
    let visibility = Some(Millis(1_000));
    let terms =
        queue::QueueReceiveOptions { max: 2, visibility, bound: false, at_most_once: false, node: None };
    one(queue::Operation::Receive(queue::Receive {
        queue: queue.into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    }))
}
