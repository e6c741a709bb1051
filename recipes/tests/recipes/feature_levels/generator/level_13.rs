//! Generates the commands and fields that feature level 13 added. Each run concentrates on one feature.

use coracle_recipes::losses::{Dismiss, Object, Scope};
use coracle_recipes::{queue, topic};
use coracle_store::{Action, Millis, Settings};

use super::level_8::one;
use super::level_11::{SUBJECTS, TOPIC, receive, send};
use super::{Generator, NAME};
use crate::driver::message;

const MONTH: Millis = Millis(30 * 24 * 3_600_000);

impl Generator {
    pub(super) fn issue_level_13(&mut self) {
        let feature = self.pick(&[Self::selections, Self::bounded_queue, Self::owed_messages]);
        self.issue_feature(feature);

        // Only limits that were set remove anything in that time.
        let later = self.store.now().after(MONTH);
        self.apply(later, &super::command(coracle_store::Principal::cluster(), Action::Advance));
    }

    fn selections(&mut self) -> Action {
        let query = queue::MessageQuery { limit: 3, ..queue::MessageQuery::default() };
        let ids = queue::messages(self.store.view(), NAME, &query).into_iter().map(|it| it.id).collect();
        match self.below(8) {
            0 => one(queue::Operation::PurgeIds { queue: NAME.into(), ids, in_flight: self.chance(50) }),
            1 => one(queue::Operation::ExpediteIds(NAME.into(), ids)),
            2 => receive(NAME),
            _ => {
                let group = self.pick(&[None, Some("a")]).map(Into::into);
                let delay = self.pick(&[Millis(0), Millis(60_000)]);
                one(queue::Operation::Send(send(NAME, queue::Message { group, delay, ..message() })))
            }
        }
    }

    /// Has backoffs, some of which would outlast their messages, and losses.
    fn bounded_queue(&mut self) -> Action {
        match self.below(8) {
            0 => {
                let retry = Some(queue::Backoff { min: Millis(500), max: Millis(5_000), factor: 2 });
                let config = queue::Config {
                    retry,
                    max_bytes: self.pick(&[None, Some(1_000)]),
                    is_retention_set: self.chance(50).then_some(true),
                    ..queue::Config::default()
                };
                one(queue::Operation::Configure(NAME.into(), Some(config)))
            }
            1 => one(Dismiss(Scope::UpTo(Scope::One(Object::Queue(NAME.into())).into(), self.below(5)))),
            2 | 3 => receive(NAME),
            _ => {
                let ttl = self.chance(50).then_some(Millis(1_000));
                let message = queue::Message { value: vec![0; 300].into(), ttl, ..message() };
                one(queue::Operation::Send(send(NAME, message)))
            }
        }
    }

    /// Publishes to topics whose messages are handled or owed, while space is short.
    fn owed_messages(&mut self) -> Action {
        let name = topic::SubscriptionName { subject: self.pick(&SUBJECTS).into(), name: "owed".into() };
        match self.below(12) {
            0 => {
                let quota_bytes = self.store.live_bytes() + self.below(2_000);
                Action::Configure(Settings { quota_bytes, ..self.store.settings().clone() })
            }
            1 => {
                let bounded = topic::Retention {
                    max_messages: Some(3),
                    overflow: topic::Overflow::Reject,
                    ..topic::Retention::default()
                };
                one(topic::Operation::Configure(TOPIC.into(), self.chance(50).then_some(bounded)))
            }
            2 | 3 => {
                let forward_to = Some(self.pick(&[NAME, ""]).into());
                let change = topic::SettingsChange { forward_to, ..topic::SettingsChange::default() };
                one(topic::Operation::Declare { name, change, start: topic::Start::First })
            }
            4 => one(topic::Operation::Unsubscribe(name)),
            5 => receive(NAME),
            _ => self.publish(),
        }
    }
}
