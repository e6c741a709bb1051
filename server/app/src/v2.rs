//! The operations of etcd's v2 keys API: writes, tree reads, waits and statistics.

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

/// The number of keys read per acquisition of the state lock.
const ROWS: usize = 1_000;
/// A tree with more bytes of values is built on another thread.
const BYTES: usize = 1024 * 1024;
/// How long a read without `quorum` tries to catch up before it uses this node's state.
const PATIENCE: Duration = Duration::from_millis(500);

/// The error of a v2 request.
#[derive(Debug)]
pub enum No {
    /// An error that etcd defines.
    Refused(Refusal),
    Fault(Fault),
}

impl<T: Into<Fault>> From<T> for No {
    fn from(fault: T) -> Self {
        Self::Fault(fault.into())
    }
}

/// The parameters of [`read`].
#[derive(Debug)]
pub struct Read {
    pub path: Path,
    pub recursive: bool,
    /// Require a linearizable read. Otherwise this node's state is used if no leader responds.
    pub quorum: bool,
}

/// A v2 node and its children, as of one index.
#[derive(Debug)]
pub struct Found {
    pub tree: Tree,
    pub index: u64,
    /// The tree is large, so further processing should run on another thread with [`aside`].
    pub is_crowd: bool,
}

/// The log time, which determines when v2 nodes expire.
#[must_use]
pub fn now(app: &App) -> Timestamp {
    app.node.figures().now
}

/// Applies one write.
///
/// # Errors
/// The tree does not meet the operation's preconditions, or the write fails.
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

/// Reads a v2 node and its children, in batches.
///
/// # Errors
/// The node does not exist, no leader responds to a quorum read, or the revision was compacted before the read
/// finished.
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

/// Catches up with all acknowledged writes. Without `quorum`, it gives up after a short time.
async fn freshen(app: &App, caller: &Caller, quorum: bool) -> Result<(), Fault> {
    if !quorum && app.leader().is_some() && !app.is_cut_off() {
        let timeout = app.node.timing().with_round_trips(PATIENCE, 5);
        let _ = app.barrier(caller.deadline.min(Instant::now() + timeout)).await;
    }
    etcd::settle(app, caller, &Selection::Prefix(vec![v2::FAMILY.0]), !quorum).await
}
