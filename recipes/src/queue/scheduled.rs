//! What [schedules](crate::schedule) need from a queue. The runs of a schedule that must not overlap share a group.
//!
//! The TTL of a scheduled message is its run's starting deadline, so it no longer applies once the run has started.

use coracle_store::{ContentType, Millis, Rejection as StoreRejection, Txn, Value, View};

use super::delivery::DeliveryFailure;
use super::groups::SCHEDULE_GROUP_PREFIX;
use super::keys::QueueKeys;
use super::state::{DeliveryHistory, InFlightMessage, MessageBody};
use super::txn::QueueTxn;
use super::{Header, Kind, Message, MessageId, Rejection, check_queue, read, send};
use crate::EventCause;
use crate::schedule::{self, RunState};

#[derive(Clone, Copy)]
pub(crate) struct SendingSchedule<'s> {
    pub name: &'s str,
    pub max_attempts: Option<u32>,
}

pub(crate) struct ScheduledMessage<'s> {
    pub sender: SendingSchedule<'s>,
    pub priority: Option<u8>,
    pub start_within: Option<Millis>,
    /// Whether it must wait for the schedule's earlier messages.
    pub is_serial: bool,
    pub value: Value,
    pub content_type: ContentType,
    pub headers: Vec<Header>,
}

/// Rejects a queue that a schedule cannot send to.
pub(crate) fn check_schedule_target(
    view: View<'_>,
    queue: &str,
    priority: Option<u8>,
) -> Result<(), StoreRejection> {
    check_queue(queue)?;
    let unsupported = match read::configured(view, &QueueKeys::new(queue)).map(|config| config.kind) {
        Some(Kind::Barrier) => Rejection::WrongKind(Kind::Barrier, "schedule".into()),
        Some(Kind::Fifo) if priority.is_some() => Rejection::WrongKind(Kind::Fifo, "priority".into()),
        // Workers may configure their queue later.
        Some(Kind::Fifo | Kind::Priority) | None => return Ok(()),
    };
    Err(unsupported.into())
}

/// Returns whether a serial message of the schedule is waiting or in flight.
pub(crate) fn has_scheduled_message(txn: &mut Txn<'_>, queue: &str, schedule: &str) -> bool {
    QueueTxn::open(txn, queue).has_group(&group(schedule))
}

pub(crate) fn send_scheduled(
    txn: &mut Txn<'_>,
    queue: &str,
    ScheduledMessage { sender, priority, start_within, is_serial, value, content_type, headers }: ScheduledMessage<'_>,
) -> Result<MessageId, StoreRejection> {
    check_schedule_target(txn.view(), queue, None)?;
    let mut queue_txn = QueueTxn::open(txn, queue);
    let group = is_serial.then(|| group(sender.name).into());
    let message = Message {
        value,
        content_type,
        // The queue may not be configured yet, or may have changed its kind.
        priority: priority.filter(|_| queue_txn.config.kind == Kind::Priority).unwrap_or(0),
        group,
        delay: Millis(0),
        ttl: start_within,
        dedup_id: None,
        headers,
        item: None,
        trace: None,
    };

    let sender = send::Sender { session: None, names_generation: false, schedule: Some(sender) };
    let sent = send::send_one(&mut queue_txn, &message, sender)?;
    queue_txn.finish();
    Ok(sent.id)
}

fn group(schedule: &str) -> String {
    format!("{SCHEDULE_GROUP_PREFIX}{schedule}")
}

impl QueueTxn<'_, '_> {
    pub fn record_attempt_start(&mut self, body: &MessageBody<'_>, in_flight: &InFlightMessage) {
        let Some(name) = body.schedule else { return };
        let worker =
            in_flight.owner.clone().or_else(|| read::session_name(self.txn.view(), in_flight.session?));
        let id = in_flight.position.id;
        let attempts = in_flight.history.deliveries;
        schedule::on_attempt_started(self.txn, name, id, attempts, &worker.unwrap_or_default());
    }

    pub fn record_attempt_end(
        &mut self,
        id: MessageId,
        body: &MessageBody<'_>,
        history: &mut DeliveryHistory,
        failure: &DeliveryFailure<'_>,
    ) {
        let Some(name) = body.schedule else { return };
        // A worker that declines a run has not started it. One that still had it at the deadline has.
        if body.expires.is_some_and(|at| failure.counted || failure.fatal || at <= self.txn.now()) {
            history.has_started = Some(true);
        }

        let reason = failure.reason.filter(|reason| !reason.is_empty()).unwrap_or(match failure.cause {
            Some(EventCause::Nacked) => "the worker gave no reason",
            Some(EventCause::TimedOut) => {
                "the worker did not renew the delivery within the visibility timeout"
            }
            Some(_) => "the worker's session ended",
            None => "the delivery was revoked",
        });
        schedule::on_attempt_ended(self.txn, name, id, history.deliveries, reason);
    }

    pub fn record_run_end(&mut self, id: MessageId, body: &MessageBody<'_>, cause: EventCause) {
        let Some(name) = body.schedule else { return };
        let is_retained = self.retention_end(body.sent).is_none_or(|end| end > self.txn.now());
        let (result, reason) = match cause {
            EventCause::Acked => (RunState::Succeeded, ""),
            EventCause::Expired if body.expires.is_some() && is_retained => {
                (RunState::Missed, "no worker started it within the starting deadline")
            }
            EventCause::Expired => (RunState::Failed, "it exceeded the queue's retention"),
            EventCause::DeadLettered => (RunState::Failed, "its message became a dead letter"),
            _ => (RunState::Cancelled, ""),
        };
        schedule::on_message_removed(self.txn, name, id, result, reason);
    }
}
