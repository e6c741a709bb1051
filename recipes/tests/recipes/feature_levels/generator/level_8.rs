//! Generates the commands and fields that feature level 8 added.
//!
//! Most of its rules take several commands on one object to reach, so each run concentrates on one feature.

use coracle_recipes::schedule::{self, Overlap, Target, Timing};
use coracle_recipes::{NamePrefix, Operation as RecipeOperation, Outcome, lock, queue, rate, service, topic};
use coracle_store::command::OpenSession;
use coracle_store::versions::{Scope, VersionCommand};
use coracle_store::{
    Action, Attach, Command, ContentType, Key, Millis, Operation, Principal, ResourceType, Revision,
    Settings, Timestamp,
};

use super::{Generator, NAME, command};
use crate::driver::message;
use crate::schedule::golden_commands::plain_definition;

const VISIBILITY: Option<Millis> = Some(Millis(1_000));

impl Generator {
    /// Sometimes gives a recorded operation on a service the new fields.
    pub(super) fn add_level_8_fields(&mut self, recorded: &mut Command) {
        let Action::One(Operation::Program(bytes)) = &recorded.action else { return };
        let Ok(RecipeOperation::Service(mut operation)) = RecipeOperation::decode(bytes) else { return };
        let note = self.chance(50).then(|| self.pick(&["slow", "down"]).into());
        match &mut operation {
            service::Operation::Register(it) => {
                it.note = note;
                it.unverified = self.chance(40).then_some(true);
            }
            service::Operation::Renew(_, update) => update.note = note,
            service::Operation::Configure(_, settings) => {
                settings.strategy = self.chance(60).then_some(service::Strategy::Weighted);
            }
            _ => {}
        }
        recorded.action = one(operation);
    }

    /// Continues the run with the commands of one feature.
    pub(super) fn issue_level_8(&mut self) {
        let features = [
            Self::versions,
            Self::history,
            Self::flow_control,
            Self::rate_limit,
            Self::schedule,
            Self::nested_lock,
            Self::abandoned_delivery,
        ];
        let feature = self.pick(&features);
        self.issue_feature(feature);
    }

    pub(super) fn issue_feature(&mut self, feature: fn(&mut Self) -> Action) {
        for _ in 0..60 {
            let time = Timestamp(self.store.now().0 + self.below(1_000));
            let action = if self.chance(10) { Action::Advance } else { feature(self) };
            let next = command(Principal::cluster(), action);
            if self.chance(20) {
                self.issue(time, next);
            } else if let Ok(coracle_store::Outcome::Program(bytes)) = self.apply(time, &next).result
                && let Ok(Outcome::Queue(queue::Outcome::Delivered(delivered))) = minicbor::decode(&bytes)
                && self.chance(60)
            {
                let receipts =
                    delivered.messages.iter().map(|it| queue::Receipt { id: it.id, delivery: it.delivery });
                let receipts =
                    queue::Receipts { queue: NAME.into(), receipts: receipts.collect(), all: false };
                let action = self.settle(receipts);
                self.apply(time, &command(Principal::cluster(), action));
            }
        }
    }

    fn versions(&mut self) -> Action {
        let prefix = if self.chance(80) { Key::new(ResourceType::KV, b"") } else { self.key() };
        let scope = if self.chance(50) { Scope::Key(self.key()) } else { Scope::Prefix(prefix.clone()) };
        Action::Versions(Box::new(match self.below(20) {
            0..=2 => VersionCommand::SetPolicy {
                prefix,
                keep: self.below(5),
                keep_deleted: self.pick(&[Millis(2_000), Millis(3_600_000)]),
            },
            3 => VersionCommand::DeletePolicy(prefix),
            4 => VersionCommand::Purge { scope, from: None },
            5..=8 => {
                let if_unchanged_since = self.chance(20).then(|| self.revision());
                VersionCommand::Rollback { scope, revision: self.revision(), if_unchanged_since }
            }
            9..=12 => return Action::Etcd(self.etcd()),
            13..=15 => return Action::One(self.put()),
            _ => return Action::WithComment("why".into(), Box::new(Action::One(self.put()))),
        }))
    }

    fn history(&mut self) -> Action {
        match self.below(12) {
            0 => {
                let history_memory = self.pick(&[None, Some(0), Some(1_000), Some(4_000)]);
                Action::Configure(Settings { history_memory, ..Settings::default_at(self.store.level()) })
            }
            1 => Action::Compact(Revision(self.below(self.store.revision().0 + 1))),
            _ => Action::Etcd(self.etcd()),
        }
    }

    fn rate(&mut self) -> rate::Rate {
        rate::Rate { count: 1 + self.below(3), period: Millis(7_000), burst: 1 + self.below(3) }
    }

    pub(super) fn flow_control(&mut self) -> Action {
        let rate = queue::RateChange::To(self.rate());
        let flow = queue::FlowChange {
            fair: self.pick(&[None, Some(true), Some(false)]),
            group_concurrency: self.chance(50).then(|| self.byte(3).into()),
            max_in_flight: self.chance(50).then(|| self.byte(4).into()),
            rate: self.pick(&[None, Some(rate), Some(queue::RateChange::Unlimited)]),
            dedup_while_waiting: self.pick(&[None, Some(true), Some(false)]),
        };
        one(match self.below(12) {
            0 => {
                let config = Box::new(queue::Config { max_deliveries: 3, ..queue::Config::default() });
                queue::Operation::ConfigureFlow { queue: NAME.into(), config, flow }
            }
            1 => queue::Operation::ChangeFlow(NAME.into(), flow),
            2..=6 => {
                let group = self.chance(70).then(|| self.pick(&["g", "h"]).into());
                let dedup_id = self.chance(30).then(|| "d".into());
                let messages = vec![queue::Message { group, dedup_id, ..message() }];
                queue::Operation::Send(queue::Send {
                    queue: NAME.into(),
                    messages,
                    attach: Attach::None,
                    generation: None,
                    replaces: None,
                })
            }
            _ => self.receive(),
        })
    }

    fn receive(&mut self) -> queue::Operation {
        let max = 1 + u32::from(self.byte(4));
        let wait = self.chance(20);
        let terms = queue::QueueReceiveOptions {
            max,
            visibility: VISIBILITY,
            bound: false,
            at_most_once: false,
            node: None,
        };
        let session = coracle_store::SessionId(1_000 + self.below(1_000));
        let attach =
            if wait { Attach::Private(OpenSession::new(session, Millis(5_000))) } else { Attach::None };
        queue::Operation::Receive(queue::Receive {
            queue: NAME.into(),
            terms,
            attach,
            wait,
            acks: Vec::new(),
            owner: None,
        })
    }

    fn rate_limit(&mut self) -> Action {
        let name = self.pick(&["a", "b"]).into();
        let tokens = 1 + self.below(2);
        let wait = self.ttl().unwrap_or(Millis(0));
        one(RecipeOperation::Rate(if self.chance(10) {
            rate::Operation::Reset(name)
        } else {
            rate::Operation::Take(rate::Take { name, rate: self.rate(), tokens, wait })
        }))
    }

    pub(super) fn schedule(&mut self) -> Action {
        let name = NAME.into();
        let timing = Timing::Every(Millis(1_000));
        let now = self.store.view().calendar_time();
        let defined = schedule::read(self.store.view(), NAME).map_or_default(|it| it.defined);
        let state = schedule::read_state(self.store.view(), NAME);
        let due = state.and_then(|it| it.upcoming.first().copied()).unwrap_or(now);
        let step =
            |action| schedule::Operation::Step(schedule::Step { name: NAME.into(), defined, due, action });
        one(match self.below(32) {
            0..=3 => {
                let definition = schedule::Definition {
                    target: if self.chance(70) {
                        Target::Queue(NAME.into())
                    } else {
                        Target::Topic(NAME.into())
                    },
                    overlap: self.pick(&[Overlap::Skip, Overlap::Queue, Overlap::Allow]),
                    jitter: self.pick(&[Millis(0), Millis(500)]),
                    starting_deadline: None,
                    max_attempts: None,
                    priority: None,
                    ..plain_definition(timing)
                };
                schedule::Operation::Put { name, definition, times: times_after(now) }
            }
            4 => schedule::Operation::Pause(name),
            5..=7 => schedule::Operation::Resume { name, timing, times: times_after(now) },
            8 | 9 => schedule::Operation::Trigger { name, time: "now".into() },
            10 => schedule::Operation::Delete(name),
            11 => schedule::Operation::DeleteByPrefix(NamePrefix { prefix: "e".into(), after: None }),
            12 | 13 => step(schedule::Action::Miss { count: 1, last: due, following: times_after(due) }),
            14 | 15 => step(schedule::Action::Postpone("full".into())),
            16..=24 => step(schedule::Action::Fire("due".into(), times_after(due))),
            _ => return one(self.receive()),
        })
    }

    pub(super) fn nested_lock(&mut self) -> Action {
        let session = self.session();
        let lock = self.pick(&["x", "y", "z"]).into();
        let mode = lock::Mode::Exclusive;
        let attach = Attach::Session(session);
        let owner = "".into();
        let wait = true;
        let within = self.chance(70).then(|| vec![self.session()]);
        one(match self.below(10) {
            0 | 1 => return Action::One(Operation::OpenSession(OpenSession::new(session, Millis(5_000)))),
            2..=4 => lock::Operation::Release(lock::LockClaimRef { lock, session, token: None }),
            5 => {
                let locks = vec![("w".into(), mode), (lock, mode)];
                lock::Operation::AcquireMany(lock::AcquireMany { locks, attach, owner, wait, within })
            }
            _ => {
                let meta = "".into();
                let reentrant = false;
                let convert = false;
                lock::Operation::Acquire(lock::Acquire {
                    lock,
                    mode,
                    attach,
                    owner,
                    meta,
                    wait,
                    reentrant,
                    convert,
                    within,
                })
            }
        })
    }

    /// Receives from a subscription, and acknowledges nothing.
    fn abandoned_delivery(&mut self) -> Action {
        let name = topic::SubscriptionName { subject: NAME.into(), name: "s".into() };
        one(match self.below(8) {
            0 => {
                let settings = topic::Settings { max_deliveries: 3, ..topic::Settings::default() };
                topic::Operation::Subscribe { name, settings, start: topic::Start::First }
            }
            1 => {
                let headers = Vec::new();
                let content_type = ContentType::Text;
                let body = self.value();
                let message = topic::NewTopicMessage {
                    key: None,
                    ttl: None,
                    headers,
                    content_type,
                    body,
                    dead: None,
                    trace: None,
                };
                topic::Operation::Publish(topic::Publish {
                    topic: NAME.into(),
                    messages: vec![message; 2],
                    expect_last_seq: None,
                })
            }
            _ => topic::Operation::Receive(topic::Receive {
                from: name,
                attach: Attach::None,
                max: 4,
                visibility: VISIBILITY,
                acks: Vec::new(),
                ack: false,
                owner: None,
            }),
        })
    }
}

pub(super) fn times_after(time: Timestamp) -> Vec<Timestamp> {
    (1..=5).map(|n| Timestamp((time.0 / 1_000 + n) * 1_000)).collect()
}

pub(super) fn one(operation: impl Into<RecipeOperation>) -> Action {
    Action::One(operation.into().encode())
}
