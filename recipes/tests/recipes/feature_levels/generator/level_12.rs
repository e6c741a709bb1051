//! Generates the commands and fields that feature level 12 added. Each run concentrates on one feature.

use coracle_recipes::queue::barrier::{BarrierQueueConfig, DeliveryMode};
use coracle_recipes::{queue, topic};
use coracle_store::command::KeyedOperation;
use coracle_store::{Action, Attach, IdempotencyKey, Millis, Operation, Revision, Settings};

use super::level_8::one;
use super::level_11::{SUBJECTS, TOPIC, receive, send};
use super::{Generator, NAME};
use crate::driver::message;

const JOB: &str = "job";

impl Generator {
    /// Continues the run with the commands of one feature. Those of level 11 already reach the kept overrides.
    pub(super) fn issue_level_12(&mut self) {
        let features =
            [Self::delays, Self::expiring_queue, Self::shared_queue, Self::short_queues, Self::combined];
        let feature = self.pick(&features);

        self.is_traced = self.chance(50);
        self.issue_feature(feature);
    }

    fn delays(&mut self) -> Action {
        match self.below(6) {
            0 => receive(NAME),
            1 | 2 => one(queue::Operation::Expedite {
                queue: NAME.into(),
                first: queue::MessageId { revision: Revision(0), number: 0 },
                last: queue::MessageId { revision: self.revision(), number: 0 },
                is_single: self.chance(70),
            }),
            _ => {
                let group = self.pick(&[None, Some("a"), Some("b")]).map(Into::into);
                let delay = Millis(60_000 * (1 + self.below(2)));
                one(queue::Operation::Send(send(NAME, queue::Message { group, delay, ..message() })))
            }
        }
    }

    fn expiring_queue(&mut self) -> Action {
        if queue::progress(self.store.view(), JOB).is_some() {
            return match self.below(4) {
                0 => one(queue::Operation::Send(send(JOB, message()))),
                1 => one(queue::Operation::Purge {
                    queue: JOB.into(),
                    until: self.store.revision(),
                    in_flight: true,
                }),
                _ => Action::Advance,
            };
        }

        let delivery = self.pick(&[DeliveryMode::Batch, DeliveryMode::Broadcast]);
        let config = queue::Config {
            kind: queue::Kind::Barrier,
            barrier: Some(BarrierQueueConfig { size: Some(2), delivery, ..BarrierQueueConfig::default() }),
            ttl: Some(Millis(1_500)),
            ..queue::Config::default()
        };
        one(queue::Operation::Configure(JOB.into(), Some(config)))
    }

    /// Forwards overlapping subscriptions into one queue, which is often full.
    fn shared_queue(&mut self) -> Action {
        let name = topic::SubscriptionName {
            subject: self.pick(&SUBJECTS).into(),
            name: self.pick(&["a", "b"]).into(),
        };
        match self.below(16) {
            0 => {
                let config =
                    queue::Config { max_length: self.pick(&[None, Some(2)]), ..queue::Config::default() };
                one(queue::Operation::Configure(NAME.into(), Some(config)))
            }
            1 => {
                let max_per_key = self.pick(&[None, Some(1)]);
                let retention = topic::Retention { max_messages: Some(3), max_per_key, ..Default::default() };
                one(topic::Operation::Configure(TOPIC.into(), Some(retention)))
            }
            2..=4 => {
                let forward_to = Some(self.pick(&[NAME, NAME, ""]).into());
                let change = topic::SettingsChange { forward_to, ..topic::SettingsChange::default() };
                one(topic::Operation::Declare { name, change, start: topic::Start::First })
            }
            5 => one(topic::Operation::Seek(name, topic::Start::First)),
            6 | 7 => one(topic::Operation::Receive(topic::Receive {
                from: name,
                attach: Attach::None,
                max: 2,
                visibility: Some(Millis(1_000)),
                acks: Vec::new(),
                ack: false,
                owner: Some("worker".into()),
            })),
            8 => receive(NAME),
            9 | 10 => Action::Advance,
            _ => self.publish(),
        }
    }

    /// Puts several operations into one entry, sometimes with a key that has been used.
    fn combined(&mut self) -> Action {
        let mut calls = Vec::new();
        for _ in 0..3 {
            let action = self.short_queues();
            let Action::One(Operation::Program(operation)) = action else { return action };
            let idempotency = IdempotencyKey { key: self.below(200).to_string().into(), fingerprint: 1 };
            calls.push(KeyedOperation { idempotency, operation });
        }
        Action::Combined(calls)
    }

    /// Keeps the quota full, so that sends and forwarded messages need the allowance.
    fn short_queues(&mut self) -> Action {
        match self.below(8) {
            0 => {
                let quota_bytes = self.store.live_bytes().saturating_sub(self.below(2_000));
                Action::Configure(Settings { quota_bytes, ..self.store.settings().clone() })
            }
            1 | 2 => {
                let large = queue::Message { value: vec![0; 4_000].into(), ..message() };
                one(queue::Operation::Send(send(self.pick(&[NAME, "short"]), large)))
            }
            _ => self.shared_queue(),
        }
    }
}
