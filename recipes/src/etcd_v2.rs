//! The storage behind etcd's v2 API: a tree of directories and values, each of which can have a TTL.
//!
//! Changes are numbered by their own *index* rather than by revision. A watcher resumes at the index after the last one
//! that it saw, so no two changes may share an index, and a single log entry can expire hundreds of nodes. The byte
//! after the resource type identifies the kind of key: a node of the [`tree`], a recent event, or the head record that
//! counts the events ([`history`]).

mod change;
mod history;
mod operation;
mod tree;

use std::sync::Arc;

use coracle_store::{
    Cause, Key, Principal, Purpose, Record, Rejection as StoreRejection, ResourceType, Selection, Txn,
};

use crate::EventDescription;

pub use history::{ActionCounts, MAX_EVENT_BYTES, MAX_EVENTS, V2WatchFilter, counts, index};
pub use operation::{
    Action, Compare, DeleteScope, Event, Node, Operation, Outcome, Reason, Rejection, TreeOperation, Write,
};
pub use tree::{MAX_DEPTH, MAX_PATH_BYTES, Path, Tree, descendants, find};

/// The name of the resource type in `/v1/events?family=`.
pub const NAME: &str = "v2";
/// The first byte of every etcd v2 key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'v');

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    if !txn.level().etcd_commands() {
        // Nodes that do not support feature level 5 cannot decode this operation.
        return Err(StoreRejection::Malformed);
    }
    let may_grow = !drains(&operation);
    let event = change::apply(txn, operation)?;
    if may_grow {
        // The net growth is only known now, after old events have been evicted.
        txn.check_quota(Purpose::Keys, 1)?;
    }
    Ok(event)
}

/// Does nothing, because v2 nodes are not attached to sessions.
pub(crate) fn on_sessions_ended(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

pub(crate) fn on_timer(txn: &mut Txn<'_>, what: &[u8]) {
    match minicbor::decode(what).expect("an etcd v2 timer must decode") {
        tree::Timer::Expiry(path) => change::expire(txn, path),
        tree::Timer::Sweep(sweep) => tree::sweep(txn, sweep),
    }
}

/// Deletions work when the store is full. So does a refresh, which like a session renewal only keeps existing data.
pub(crate) fn drains(operation: &Operation) -> bool {
    match &operation.verb {
        TreeOperation::Delete(_) | TreeOperation::CompareAndDelete(_) => true,
        TreeOperation::Set(write)
        | TreeOperation::Update(write)
        | TreeOperation::CompareAndSwap(write, _) => write.is_refresh,
        TreeOperation::Create(_) | TreeOperation::Append(_) => false,
    }
}

/// Describes an event by etcd's action name, once per index. Implicitly created parent directories and the contents of
/// a deleted directory have no events of their own.
pub(crate) fn describe(event: &coracle_store::Event) -> Option<EventDescription> {
    let header = history::event_header(event)?;
    let op = header.action.as_str();
    let name = header.path.to_owned();
    Some(EventDescription { family: NAME, op, name, item: None, session: None, token: None })
}

pub(crate) fn selection(path: &str) -> Selection {
    Selection::Key(Path::new(path).key())
}
