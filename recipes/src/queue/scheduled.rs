//! What [schedules](crate::schedule) need from a queue. The runs of a schedule that must not overlap share a group.

use coracle_store::{ContentType, Millis, Rejection as StoreRejection, Txn, Value, View};

use super::groups::SCHEDULE_GROUP_PREFIX;
use super::keys::QueueKeys;
use super::txn::QueueTxn;
use super::{Header, Kind, Message, MessageId, Rejection, check_queue, read, send};

pub(crate) struct ScheduledMessage<'s> {
    pub schedule: &'s str,
    /// Whether it must wait for the schedule's earlier messages.
    pub is_serial: bool,
    pub value: Value,
    pub content_type: ContentType,
    pub headers: Vec<Header>,
}

/// Rejects a queue that a schedule cannot send to.
pub(crate) fn check_schedule_target(view: View<'_>, queue: &str) -> Result<(), StoreRejection> {
    check_queue(queue)?;
    match read::config(view, &QueueKeys::new(queue), queue).kind {
        Kind::Barrier => Err(Rejection::WrongKind(Kind::Barrier, "schedule".into()).into()),
        Kind::Fifo | Kind::Priority => Ok(()),
    }
}

/// Returns whether a serial message of the schedule is waiting or in flight.
pub(crate) fn has_scheduled_message(txn: &mut Txn<'_>, queue: &str, schedule: &str) -> bool {
    QueueTxn::open(txn, queue).has_group(&group(schedule))
}

pub(crate) fn send_scheduled(
    txn: &mut Txn<'_>,
    queue: &str,
    ScheduledMessage { schedule, is_serial, value, content_type, headers }: ScheduledMessage<'_>,
) -> Result<MessageId, StoreRejection> {
    check_schedule_target(txn.view(), queue)?;
    let group = is_serial.then(|| group(schedule).into());
    let message = Message {
        value,
        content_type,
        priority: 0,
        group,
        delay: Millis(0),
        ttl: None,
        dedup_id: None,
        headers,
        item: None,
    };
    let mut queue_txn = QueueTxn::open(txn, queue);
    let sent = send::send_one(&mut queue_txn, &message, None, Some(schedule))?;
    queue_txn.finish();
    Ok(sent.id)
}

fn group(schedule: &str) -> String {
    format!("{SCHEDULE_GROUP_PREFIX}{schedule}")
}
