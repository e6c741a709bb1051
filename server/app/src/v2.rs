//! ② The keys of etcd's v2 API: changed, read as a tree, waited for, and counted.

mod tally;
mod waiter;

use std::time::Duration;

use coracle_recipes::v2::{self, Event, Operation, Path, Refusal, Tree};
use coracle_store::{Action, Key, Refusal as StoreRefusal, Selection, Store, Timestamp};
use tokio::time::Instant;

use crate::look::aside;
use crate::write::Done;
use crate::{App, Caller, Fault, etcd};

pub use tally::{Statistics, Tally, statistics};
pub use waiter::{Wait, Waiter, wait};

/// Keys taken under one hold of the state's lock.
const ROWS: usize = 1_000;
/// A tree with more bytes of values is built on another thread.
const BYTES: usize = 1024 * 1024;
/// How long a read that need not be fresh waits to be so.
const PATIENCE: Duration = Duration::from_millis(500);

/// Why a call was not answered as asked.
#[derive(Debug)]
pub enum No {
    /// One of etcd's reasons.
    Refused(Refusal),
    Fault(Fault),
}

impl<T: Into<Fault>> From<T> for No {
    fn from(fault: T) -> Self {
        Self::Fault(fault.into())
    }
}

/// What is read.
#[derive(Debug)]
pub struct Read {
    pub path: Path,
    pub recursive: bool,
    /// All that was acknowledged before, or no answer. Otherwise what this node has will do if no leader answers.
    pub quorum: bool,
}

/// A node with what is in it, as of one index.
#[derive(Debug)]
pub struct Found {
    pub tree: Tree,
    pub index: u64,
    /// It has a great deal: what is made of it is made [`aside`].
    pub is_crowd: bool,
}

/// Log time, by which nodes run out.
#[must_use]
pub fn now(app: &App) -> Timestamp {
    app.node.figures().now
}

/// Make one change.
///
/// # Errors
/// The tree is not as it has to be for that, and what can go wrong with any change.
pub async fn change(app: &App, caller: Caller, operation: Operation) -> Result<Event, No> {
    let action = operation.verb.action();
    let operation = coracle_recipes::Operation::from(operation).encode();
    let reply = etcd::propose(app, caller, Action::One(operation)).await?;
    if let Err(StoreRefusal::Program(bytes)) = &reply.result
        && let Ok(coracle_recipes::Refusal::V2(refusal)) = coracle_recipes::Refusal::decode(bytes)
    {
        app.v2.refused(action);
        return Err(No::Refused(refusal));
    }
    Ok(Done::of(reply)?.recipe::<Operation>()?.outcome)
}

/// Read a node and what is in it, a slice at a time.
///
/// # Errors
/// It is not there; no leader answers a read by quorum; it took so long that its revision is compacted.
pub async fn read(app: &App, caller: &Caller, read: Read) -> Result<Found, No> {
    let Read { path, recursive, quorum } = read;
    freshen(app, caller, quorum).await?;
    let (found, index, revision) =
        app.node.read(|store| (v2::find(store.view(), &path), v2::index(store.view()), store.revision()));
    app.v2.read(found.is_ok());
    let node = found.map_err(|reason| No::Refused(Refusal { reason, index }))?;
    let mut rows = Vec::new();
    let mut more = node.value.is_none();
    while more {
        let after: Option<Key> = rows.last().map(|(key, _)| Key::clone(key));
        let slice = |store: &Store| {
            let view = store.view_at(revision);
            view.map(|view| {
                v2::beneath(view, &path, recursive, after.as_ref()).take(ROWS).collect::<Vec<_>>()
            })
        };
        let slice = app.node.read(slice)?;
        more = slice.len() == ROWS;
        rows.extend(slice);
        if more {
            tokio::task::yield_now().await;
        }
    }
    let is_crowd =
        rows.len() >= ROWS || rows.iter().map(|(_, record)| record.value.len()).sum::<usize>() > BYTES;
    let grow = move || Tree::new(path, node, &rows);
    let tree = if is_crowd { aside(grow).await } else { grow() };
    Ok(Found { tree, index, is_crowd })
}

/// Bring this node to all that was acknowledged before; without `quorum` only if that is soon done.
async fn freshen(app: &App, caller: &Caller, quorum: bool) -> Result<(), Fault> {
    if !quorum && app.leader().is_some() && !app.is_cut_off() {
        let timeout = app.node.timing().with_round_trips(PATIENCE, 5);
        let _ = app.barrier(caller.deadline.min(Instant::now() + timeout)).await;
    }
    etcd::settle(app, caller, &Selection::Prefix(vec![v2::FAMILY.0]), !quorum).await
}
