//! The keys of etcd's v2 API: a tree of directories and values, each of which may run out.
//!
//! Changes are numbered by an *index* of their own, not by revisions: whoever waits goes on at the index behind the last
//! one it was told, so no two may share one, and one entry lets hundreds run out. The first byte behind the family says
//! what a key is: a node of the [`tree`], one of the last events or the head that counts them ([`past`]).

mod change;
mod operation;
mod past;
mod tree;

use std::sync::Arc;

use coracle_store::{Cause, Family, Key, Level, Principal, Record, Refusal as StoreRefusal, Selection, Txn};

use crate::Described;

pub use operation::{
    Action, Compare, Event, Node, Operation, Outcome, Reason, Refusal, Removal, Verb, Write,
};
pub use past::{Counts, EVENT_BYTES, EVENTS, Interest, counts, index};
pub use tree::{DEPTH, PATH_BYTES, Path, Tree, beneath, find};

/// As in `/v1/events?family=`.
pub const NAME: &str = "v2";
/// First byte of every key of the family.
pub const FAMILY: Family = Family(b'v');

pub(crate) fn apply(txn: &mut Txn<'_>, _: &Principal, operation: Operation) -> Result<Outcome, StoreRefusal> {
    if txn.level() < Level::FIVE {
        // Nodes that know no other level cannot read it.
        return Err(StoreRefusal::Malformed);
    }
    let may_grow = !drains(&operation);
    let event = change::make(txn, operation)?;
    if may_grow {
        // How much it has grown is known only now that old events have made room.
        txn.make_room(1)?;
    }
    Ok(event)
}

/// No node belongs to a session.
pub(crate) fn released(_: &mut Txn<'_>, _: &[&(Key, Arc<Record>)], _: Cause) {}

pub(crate) fn due(txn: &mut Txn<'_>, what: &[u8]) {
    match minicbor::decode(what).expect("only this recipe sets its timers") {
        tree::Timer::Expiry(path) => change::expire(txn, path),
        tree::Timer::Sweep(sweep) => tree::sweep(txn, sweep),
    }
}

/// A refresh keeps what is there, as the renewal of a session does.
pub(crate) fn drains(operation: &Operation) -> bool {
    match &operation.verb {
        Verb::Delete(_) | Verb::CompareAndDelete(_) => true,
        Verb::Set(write) | Verb::Update(write) | Verb::CompareAndSwap(write, _) => write.is_refresh,
        Verb::Create(_) | Verb::Append(_) => false,
    }
}

/// etcd's actions, once for each index: not for the directories made on the way, nor for what goes with one.
pub(crate) fn describe(event: &coracle_store::Event) -> Option<Described> {
    let gist = past::gist(event)?;
    let (op, name) = (gist.action.word(), gist.path.to_owned());
    Some(Described { family: NAME, op, name, item: None, session: None, token: None })
}

pub(crate) fn selection(path: &str) -> Selection {
    Selection::Key(Path::new(path).key())
}
