//! Message queues. The server assigns each message, in order, to the receiver that has waited longest.
//!
//! A message has two keys: its body, which is written once, and a small state key. The state is ready, blocked (behind
//! another message of its group), delayed or in flight. A receive takes from the front, and the cost of an operation
//! does not depend on messages that it does not touch. After the queue's name, the keys are:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `c` | [`Config`] | Only if the queue is configured |
//! | `h` | counts, totals, and whether it is configured | While the queue exists |
//! | `b` ID | the message body | Sorted in send order |
//! | `r` slot, order, ID | delivery history | Ready, in delivery order. A slot is a generation of a barrier queue, or a turn of a fair queue |
//! | `o` group | its ready message, and how many are active | While the group has messages |
//! | `g` group, position | delivery history | Blocked behind another message of the group |
//! | `d` ID | the end of the delay | Delayed, either on send or before a retry |
//! | `f` ID | the delivery | In flight. Attached to the session on which it depends |
//! | `w` ticket | the receive options | A waiting receiver. Attached to its session |
//! | `p` ticket | the assigned messages | Until the receiver collects them |
//! | `k` | | The active consumer of a `single_active` queue. Attached to its session |
//! | `u` dedup ID | the message ID | A send within the deduplication window. A purge keeps it |
//! | `v` dedup ID, ID | whether it was delivered | Finds a message by its dedup ID (see `dedup_index`) |
//! | `l` incarnation | the same keys again | The messages sent since the queue was deleted (see `delete`) |
//!
//! The entry that makes a message ready also assigns it (`QueueTxn::finish`). A receiver that waited must *collect* its
//! assigned messages before it responds to its client. If it fails first, the messages are requeued and the attempt
//! does not count. The generations, conditions and finalizers of barrier queues are in [`barrier`].

mod admin;
mod backlog;
pub mod barrier;
mod by_id;
mod dead_letter;
mod dedup;
mod dedup_index;
mod delete;
mod delivery;
mod dropped;
mod events;
mod expedite;
mod expiry;
mod flow;
mod forwarded;
mod groups;
pub(crate) mod invariants;
mod kept_position;
mod keys;
mod legacy;
mod operation;
mod outcome;
mod overdue;
mod pagination;
mod read;
mod receive;
mod redrive;
mod scheduled;
mod send;
mod settle;
mod size;
mod state;
mod suspects;
mod timers;
mod totals;
mod turns;
mod txn;
mod wait_queue;
mod waiting_for;

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::limits::NAME_BYTES;
use coracle_store::{
    Cause, Key, Millis, Principal, Record, Rejection as StoreRejection, ResourceType, Selection, Txn, Value,
    View,
};
use minicbor::{Decode, Encode};

use crate::check_bounds;
use crate::shared::names;
use crate::stored_outcome::shorten_delivered;
pub use backlog::{Backlog, ReadyAge, backlog, longest_ready};
pub use barrier::progress::{
    BarrierProgress, OwnItemState, broadcast, items, own_item_state, own_item_watch_keys, progress,
    release_selections, slot_of,
};
pub use barrier::{BarrierQueueConfig, Generation};
pub(crate) use dropped::delete_if_unused;
pub use events::{MessageOrigin, event_origin, is_message_event, sent_value, state_transition};
pub(crate) use events::{describe, event_owner};
pub use flow::{Flow, FlowChange, MAX_CONCURRENCY, RateChange, Throttle};
pub use forwarded::HeldBack;
pub(crate) use forwarded::{
    ForwardTarget, ForwardWriter, Obstacle, Occupancy, check_forward_target, has_allowance_for, obstacle,
};
pub use groups::SCHEDULE_GROUP_PREFIX;
pub use kept_position::{KeptPosition, kept_position};
pub(crate) use keys::key_group;
pub use keys::{MessageId, Ticket};
use keys::{QueueKeyKind, QueueKeys};
pub use operation::{
    Backoff, Config, Header, Kind, Message, Nack, Operation, Overflow, Receipt, Receipts, Receive, Send,
    UNSET_RETENTION,
};
pub use outcome::{
    Canceled, DeadLetterOrigin, Delivered, Delivery, GenerationInfo, Outcome, Rejection, Sent, SkipReason,
    SkippedMessage, TopicSource,
};
pub use overdue::overdue_delivery;
pub use pagination::{MessageQuery, messages, position_before, positions};
pub use read::{
    ActiveConsumer, MessageDetails, MessageHandle, MessageStateKind, MessageStatus, ReceiverState,
    Statistics, WaitingReceiver, active_consumer, active_consumer_key, count_ahead, expected_bytes, find,
    in_flight_keys, is_current, receipts, visibility_end, waiting_receivers,
};
pub use redrive::{dead_letter_source, max_ids};
pub(crate) use scheduled::{
    ScheduledMessage, SendingSchedule, check_schedule_target, has_scheduled_message, send_scheduled,
};
pub(crate) use size::account_of;
pub use size::size_with_dead_letters;
pub use state::{BarrierMessageRole, QueueReceiveOptions};
pub(crate) use timers::visibility_timer;
pub use totals::Totals;
pub use waiting_for::WaitingFor;

/// The name of the resource type in API paths.
pub const NAME: &str = "queues";
/// The first byte of every queue key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'q');
/// The suffix of a dead-letter queue's name.
pub const DEAD_LETTER_SUFFIX: &str = ".dead";
/// Maximum number of receivers that wait on one queue.
pub const MAX_WAITERS: u64 = 10_000;
/// Maximum number of messages in one send.
pub const MAX_SEND_BATCH: usize = 1_000;
/// Maximum number of messages in one receive, and of receipts in one ack, nack or renew.
pub const MAX_RECEIVE_BATCH: usize = 100;
/// A receive stops after the message that brings the total size of the values to this many bytes.
pub const MAX_RECEIVE_BYTES: usize = 1024 * 1024;
/// Maximum number of messages that one entry purges, redrives or expires.
pub const MAX_MESSAGES_PER_ENTRY: usize = 1_000;
/// Maximum number of headers of a message.
pub const MAX_HEADERS: usize = 32;
/// The maximum of all durations of a queue: delays, windows and retention.
pub const MAX_DURATION: Millis = Millis(366 * 24 * 3_600_000);
/// Messages assigned to a waiting receiver are requeued if it does not collect them within this time.
pub const COLLECT_TIMEOUT: Millis = Millis(1_000);
/// The minimum visibility timeout.
pub const MIN_VISIBILITY: Millis = Millis(1_000);

/// Returns the state of the waiting receiver with this ticket.
#[must_use]
pub fn receiver_state(view: View<'_>, queue: &str, ticket: Ticket) -> ReceiverState {
    read::receiver_state(view, queue, ticket)
}

/// Reads a queue's statistics. Returns `None` if it has no messages, waiters, configuration or dropped count.
#[must_use]
pub fn read(view: View<'_>, queue: &str) -> Option<Statistics> {
    read::read(view, queue)
}

/// Returns the queue's effective configuration.
#[must_use]
pub fn config(view: View<'_>, queue: &str) -> Config {
    let keys = QueueKeys::new(queue);
    barrier::progress::with_large_fields(view, &keys, read::config(view, &keys, queue))
}

/// Returns the key of a queue's configuration, for [`crate::Condition::Unchanged`].
#[must_use]
pub fn settings_key(queue: &str) -> Key {
    QueueKeys::new(queue).config()
}

/// Returns the configuration that applies if the queue is not configured.
#[must_use]
pub fn default_config(queue: &str) -> Config {
    read::default_config(queue)
}

/// Returns the configuration that a new queue would have with these settings.
///
/// # Errors
/// The state machine would reject the name or the settings.
pub fn checked_config(queue: &str, config: Config, flow: FlowChange) -> Result<Config, StoreRejection> {
    check_queue(queue)?;
    admin::check(queue, &config)?;
    Ok(Config { flow: flow.apply_to(Flow::default(), config.kind)?, ..config })
}

/// Returns the value of a message in any state.
pub(crate) fn value(view: View<'_>, queue: &str, id: MessageId) -> Option<Value> {
    let record = view.get(&QueueKeys::current(view, queue).body(id))?;
    Some(decoded::<state::MessageBody<'_>>(&record.value).value.into())
}

/// Returns the key that a waiting receiver watches. It is deleted when messages are assigned to the receiver.
#[must_use]
pub fn waiter_key(queue: &str, ticket: Ticket) -> Key {
    QueueKeys::new(queue).waiter(ticket)
}

/// Lists up to `limit` names of queues that have keys, start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn list(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    principal: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Send(wanted) => send::send(txn, wanted),
        Operation::Receive(wanted) => {
            let queue = wanted.queue.clone();
            receive::receive(txn, wanted).inspect(|outcome| shorten_delivered(txn, &queue, outcome))
        }
        Operation::Collect(queue, ticket) => {
            receive::collect(txn, &queue, ticket).inspect(|outcome| shorten_delivered(txn, &queue, outcome))
        }
        Operation::Cancel(..) if !txn.level().replaces_messages() => Err(StoreRejection::Malformed),
        Operation::Cancel(queue, dedup_id) => dedup_index::cancel(txn, &queue, &dedup_id),
        Operation::Expedite { queue, first, last, is_single } => {
            expedite::expedite(txn, &queue, first, last, is_single)
        }
        Operation::ExpediteIds(queue, ids) => by_id::expedite(txn, &queue, &ids),
        Operation::Leave(queue, ticket) => Ok(receive::leave(txn, &queue, ticket)),
        Operation::Ack(receipts) => settle::ack(txn, &receipts),
        Operation::Nack(receipts, nack) => settle::nack(txn, &receipts, &nack),
        Operation::Renew(receipts, visibility) => settle::renew(txn, &receipts, visibility),
        Operation::Remove(queue, id) => admin::remove(txn, &queue, id),
        Operation::Purge { queue, until, in_flight } => admin::purge(txn, &queue, until, in_flight),
        Operation::PurgeIds { queue, ids, in_flight } => by_id::purge(txn, &queue, &ids, in_flight),
        Operation::Redrive { queue, to, limit, after } => {
            redrive::redrive(txn, principal, &queue, to.as_deref(), limit, after)
        }
        Operation::RedriveIds { queue, to, ids } => {
            redrive::redrive_ids(txn, principal, &queue, to.as_deref(), &ids)
        }
        Operation::Configure(queue, config) => admin::configure(txn, &queue, config, FlowChange::default()),
        Operation::ConfigureFlow { .. } | Operation::ChangeFlow(..) if !txn.level().queue_flow_control() => {
            Err(StoreRejection::Malformed)
        }
        Operation::ConfigureFlow { queue, config, flow: change } => {
            admin::configure(txn, &queue, Some(*config), change)
        }
        Operation::Reconfigure(..) if !txn.level().keeps_queue_pause() => Err(StoreRejection::Malformed),
        Operation::Reconfigure(queue, wanted, change) => {
            check_queue(&queue)?;
            let paused = config(txn.view(), &queue).paused;
            admin::configure(txn, &queue, Some(Config { paused, ..*wanted }), change)
        }
        Operation::ChangeFlow(queue, change) => admin::change_flow(txn, &queue, change),
        Operation::Pause { queue, is_paused } => admin::pause(txn, &queue, is_paused),
        Operation::Transfer { queue, from, to } => admin::transfer(txn, &queue, from, to),
        Operation::Control(control) => barrier::control::control(txn, control),
        Operation::Delete(queue) => delete::delete(txn, &queue),
    }
}

/// A key that the store deleted because its session ended.
struct DetachedKey<'g> {
    part: QueueKeyKind,
    key: &'g Key,
    record: &'g Record,
}

/// Handles ended sessions: removes their receivers, requeues their messages and activates the next consumer.
pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], cause: Cause) {
    let mut queues: BTreeMap<String, Vec<DetachedKey<'_>>> = BTreeMap::new();
    for (key, record) in gone.iter().map(|gone| (&gone.0, &gone.1)) {
        if let Some((name, part)) = QueueKeys::parse(key) {
            queues.entry(name).or_default().push(DetachedKey { part, key, record });
        }
    }
    receive::on_sessions_ended(txn, &queues);
    for (name, gone) in queues {
        settle::on_sessions_ended(txn, &name, &gone, cause);
    }
}

/// Handles a restore: requeues all in-flight messages without counting a failure, and renumbers the generations.
pub(crate) fn on_restore(txn: &mut Txn<'_>) {
    let mut queues: BTreeMap<String, Vec<Receipt>> = BTreeMap::new();
    for (key, record) in txn.view().scan(RESOURCE_TYPE, &[]) {
        match QueueKeys::parse(key) {
            Some((name, QueueKeyKind::InFlight(id))) => {
                let delivery = decoded::<state::InFlightMessage>(&record.value).delivery;
                queues.entry(name).or_default().push(Receipt { id, delivery });
            }
            Some((name, QueueKeyKind::Generation(_))) => {
                queues.entry(name).or_default();
            }
            _ => {}
        }
    }

    for (name, receipts) in queues {
        let mut queue_txn = txn::QueueTxn::open(txn, &name);
        queue_txn.renumber_generation();
        settle::requeue_uncounted(&mut queue_txn, &receipts);
        queue_txn.finish();
    }
}

/// Handles one of a queue's timers.
pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    timers::on_timer(txn, what);
}

/// Receiving and settling only shorten a queue or move its messages, so they work when the store is full.
pub(crate) fn drains(operation: &Operation) -> bool {
    match operation {
        Operation::Send(_)
        | Operation::Redrive { .. }
        | Operation::RedriveIds { .. }
        | Operation::Configure(_, Some(_))
        | Operation::ConfigureFlow { .. }
        | Operation::Reconfigure(..)
        | Operation::ChangeFlow(..) => false,
        Operation::Receive(_)
        | Operation::Collect(..)
        | Operation::Leave(..)
        | Operation::Ack(_)
        | Operation::Nack(..)
        | Operation::Renew(..)
        | Operation::Remove(..)
        | Operation::Cancel(..)
        | Operation::Expedite { .. }
        | Operation::ExpediteIds(..)
        | Operation::Purge { .. }
        | Operation::PurgeIds { .. }
        | Operation::Configure(_, None)
        | Operation::Pause { .. }
        | Operation::Transfer { .. }
        | Operation::Control(_)
        | Operation::Delete(_) => true,
    }
}

/// Returns whether a key is a delivery from before its queue was deleted, and awaits cleanup.
pub(crate) fn is_logically_deleted(view: View<'_>, key: &Key) -> bool {
    let Some((name, QueueKeyKind::InFlight(_))) = QueueKeys::parse(key) else { return false };
    QueueKeys::incarnation_of(key) != QueueKeys::current(view, &name).incarnation
}

/// If `key` is a waiting receiver, returns the name of its queue.
pub(crate) fn awaited_name(key: &Key) -> Option<String> {
    QueueKeys::parse(key).filter(|(_, part)| *part == QueueKeyKind::Waiter).map(|(name, _)| name)
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(QueueKeys::new(name).prefix().as_bytes().to_vec())
}

/// Checks the length of a queue's name, leaving space for the dead-letter suffix.
fn check_queue(name: &str) -> Result<(), StoreRejection> {
    let room = if name.ends_with(DEAD_LETTER_SUFFIX) { 0 } else { DEAD_LETTER_SUFFIX.len() };
    check_bounds("queue", name.len(), 1, NAME_BYTES - room)
}

fn check_duration(what: &str, span: Millis, least: u64) -> Result<(), StoreRejection> {
    if (least..=MAX_DURATION.0).contains(&span.0) {
        return Ok(());
    }
    Err(StoreRejection::OutOfBounds {
        what: what.into(),
        limit: span.0.clamp(least, MAX_DURATION.0),
        actual: span.0,
    })
}

fn encoded(value: impl Encode<()>) -> Value {
    crate::encode_value(&value)
}

fn decoded<'b, T: Decode<'b, ()>>(value: &'b [u8]) -> T {
    minicbor::decode(value).expect("a stored queue value must decode")
}
