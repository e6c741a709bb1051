//! The table of operations that a script can use as its steps.

use futures::future::LocalBoxFuture;

use super::operations::consume::{self, Settlement};
use super::operations::send::{self, Draft};
use super::operations::{barrier, keys, publish, queue, retention, roles, waiting};
use super::operator;
use super::scene::Scene;
use super::subjects::TOPICS;

/// Something that a client or an operator does.
pub type Action = for<'a> fn(&'a Scene) -> LocalBoxFuture<'a, ()>;

/// One step of a script. A disturbance of a request applies to the step's first [`Scene::request`].
pub struct Step {
    pub name: &'static str,
    pub kind: StepKind,
    pub run: Action,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// It adds messages, so it can add more or larger ones.
    Sends,
    /// It waits for messages, so an event happens during the step instead of before it.
    Waits,
    /// It changes settings, and only an event before it applies.
    Operates,
    Other,
}

macro_rules! steps {
    ($($step:ident: $name:literal, $kind:ident, |$scene:ident| $run:expr;)+) => {
        $(pub const $step: Step = Step { name: $name, kind: StepKind::$kind, run: |$scene| Box::pin($run) };)+
    };
}

steps! {
    SEND: "send", Sends, |scene| send::send(scene, Draft::default());
    SEND_COMBINED: "send combined", Other, |scene| send::send_combined(scene);
    SEND_GROUP: "send a group", Sends, |scene| send::send(scene, Draft { group: Some("ann"), ..Draft::default() });
    SEND_URGENT: "send with priority", Sends, |scene| send::send(scene, Draft { priority: 9, ..Draft::default() });
    SEND_WITH_ID: "send with a dedup ID", Sends, |scene| send::send(scene, Draft::with_dedup_id());
    REPLACE: "replace", Other, |scene| send::send(scene, Draft { replaces: true, ..Draft::with_dedup_id() });
    CANCEL: "cancel", Other, |scene| queue::cancel(scene);
    REDRIVE: "redrive", Other, |scene| queue::redrive(scene);

    OPEN_ROUND: "send the first item", Sends, |scene| send::open_round(scene);
    CLOSE_ROUND: "send the last item", Sends, |scene| send::send_item(scene, "b");
    RESEND_ITEM: "resend an item", Other, |scene| send::send_item(scene, "a");

    PUBLISH: "publish", Sends, |scene| publish::publish(scene, TOPICS[0], "mine");
    PUBLISH_OTHER_TOPIC: "publish to another topic", Sends, |scene| publish::publish(scene, TOPICS[1], "mine");
    PUBLISH_OTHER_KEYS: "publish other keys", Sends, |scene| publish::publish(scene, TOPICS[0], "other");
    PUBLISH_ALTERNATELY: "publish to both topics", Other, |scene| publish::alternate(scene);

    SEEK: "rewind", Operates, |scene| operator::seek(scene);
    START_FORWARDING: "start forwarding", Operates, |scene| operator::set_forwarding(scene, true);
    STOP_FORWARDING: "stop forwarding", Operates, |scene| operator::set_forwarding(scene, false);
    REVOKE_TOKEN: "revoke the token", Operates, |scene| roles::revoke_token(scene);
    EXPIRE_OTHER_TOPIC: "expire the other topic", Operates, |scene| retention::expire_topic(scene, TOPICS[1]);
    EXPIRE_DEAD_LETTERS: "expire the dead letters", Operates, |scene| retention::expire_dead_letters(scene);

    RECEIVE_WITH_ACKS: "receive with acks", Other, |scene| consume::receive_with_acks(scene);
    TIME_OUT: "time out", Operates, |scene| consume::time_out(scene);
    RECEIVE: "receive", Other, |scene| consume::receive_next(scene);
    ACK: "ack", Other, |scene| consume::settle_held(scene, Settlement::Ack);
    RETRY: "nack", Other, |scene| consume::settle_held(scene, Settlement::Retry);
    POSTPONE: "postpone", Other, |scene| consume::settle_held(scene, Settlement::Postpone);
    FAIL: "dead-letter", Other, |scene| consume::settle_held(scene, Settlement::Fail);
    FAIL_IN_OTHER_GROUP: "dead-letter in the other group", Other, |scene| consume::fail_in_other_group(scene);
    WAIT_IN_VAIN: "wait in vain", Waits, |scene| waiting::wait(scene);
    WAIT_FOR_PUBLISH: "wait for a publish", Waits, |scene| waiting::wait_for_publish(scene);
    ABANDON_POSITION: "abandon a kept position", Waits, |scene| waiting::abandon_position(scene);

    ENTER_FIRST: "enter first", Other, |scene| barrier::enter(scene, "ann");
    ENTER_SECOND: "enter second", Other, |scene| barrier::enter(scene, "bob");
    LEAVE_FAILED: "leave as failed", Other, |scene| barrier::leave_failed(scene, "ann");
    LEAVE_STRICTLY: "leave strictly", Other, |scene| barrier::leave_strictly(scene, "bob");

    PUT_KEYS: "put", Other, |scene| keys::put_all(scene);
    RENEW_KEYS: "renew", Other, |scene| keys::renew_all(scene);
    RENEW_OVERDUE_KEYS: "renew after the deadline", Other, |scene| keys::renew_overdue(scene);
}
