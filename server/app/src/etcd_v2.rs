//! The operations of etcd's v2 keys API: writes, tree reads, waits and statistics.

mod stats;
mod waiter;

use std::sync::Arc;
use std::time::Duration;

use coracle_recipes::etcd_v2::{self, Event, Operation, Path, Rejection, Tree};
use coracle_store::{Action, Key, Record, Rejection as StoreRejection, Selection, Timestamp, View};
use tokio::time::Instant;

use crate::request::objects::aside;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller, etcd};

pub use stats::{V2Counters, V2Statistics, statistics};
pub use waiter::{V2WaitRequest, V2Waiter, wait};

/// The number of keys read per acquisition of the state lock.
const ROWS: usize = 1_000;
/// A tree with more bytes of values is built on another thread.
const BYTES: usize = 1024 * 1024;
/// How long a read without `quorum` tries to catch up before it uses this node's state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(500);

/// The error of a v2 request.
#[derive(Debug)]
pub enum V2RequestError {
    /// An error that etcd defines.
    Rejected(Rejection),
    Api(ApiError),
}

impl<T: Into<ApiError>> From<T> for V2RequestError {
    fn from(error: T) -> Self {
        Self::Api(error.into())
    }
}

/// The parameters of [`read`].
#[derive(Debug)]
pub struct V2ReadRequest {
    pub path: Path,
    pub recursive: bool,
    /// Require a linearizable read. Otherwise this node's state is used if no leader responds.
    pub quorum: bool,
}

/// A v2 node and its children, as of one index.
#[derive(Debug)]
pub struct V2ReadResult {
    pub tree: Tree,
    pub index: u64,
    /// The tree is large, so further processing should run on another thread with [`aside`].
    pub is_large: bool,
}

/// The log time, which determines when v2 nodes expire.
#[must_use]
pub fn now(app: &App) -> Timestamp {
    app.node.log_time()
}

/// Applies one write.
///
/// # Errors
/// The tree does not meet the operation's preconditions, or the write fails.
pub async fn change(app: &App, caller: Caller, operation: Operation) -> Result<Event, V2RequestError> {
    let action = operation.verb.action();
    let operation = coracle_recipes::Operation::from(operation).encode();
    let reply = etcd::propose(app, caller, Action::One(operation)).await?;
    if let Err(StoreRejection::Program(bytes)) = &reply.result
        && let Ok(coracle_recipes::Rejection::V2(rejection)) = coracle_recipes::Rejection::decode(bytes)
    {
        app.v2.rejected(action);
        return Err(V2RequestError::Rejected(rejection));
    }
    Ok(AppReply::of(reply)?.recipe::<Operation>()?.outcome)
}

/// Reads a v2 node and its children, in batches.
///
/// # Errors
/// The node does not exist, no leader responds to a quorum read, or the revision became unreadable before the read
/// finished.
pub async fn read(app: &App, caller: &Caller, read: V2ReadRequest) -> Result<V2ReadResult, V2RequestError> {
    let V2ReadRequest { path, recursive, quorum } = read;
    prepare_read(app, caller, quorum).await?;

    let rows = app.read_with_room(|| read_rows(app, &path, recursive), TreeRows::response_bytes).await;
    app.v2.count_read(!matches!(rows, Err(V2RequestError::Rejected(_))));
    let TreeRows { node, index, rows } = rows?;

    let is_large =
        rows.len() >= ROWS || rows.iter().map(|(_, record)| record.value.len()).sum::<usize>() > BYTES;
    let grow = move || Tree::new(path, node, &rows);
    let tree = if is_large { aside(grow).await } else { grow() };
    Ok(V2ReadResult { tree, index, is_large })
}

/// A node, and the stored rows of its descendants.
struct TreeRows {
    node: etcd_v2::Node,
    index: u64,
    rows: Vec<(Key, Arc<Record>)>,
}

impl TreeRows {
    fn response_bytes(&self) -> usize {
        /// A node's other fields, and the structures that it is serialized from.
        const NODE_BYTES: usize = 192;
        let row_bytes =
            |(key, record): &(Key, Arc<Record>)| NODE_BYTES + key.name().len() + record.value.len();
        self.node.value.as_ref().map_or(0, |value| value.len())
            + self.rows.iter().map(row_bytes).sum::<usize>()
    }
}

async fn read_rows(app: &App, path: &Path, recursive: bool) -> Result<TreeRows, V2RequestError> {
    let (found, index, revision) = app
        .node
        .read(|store| (etcd_v2::find(store.view(), path), etcd_v2::index(store.view()), store.revision()));
    let node = found.map_err(|reason| V2RequestError::Rejected(Rejection { reason, index }))?;

    let mut rows = Vec::new();
    let mut reader = app.node.pinned_reader(Some(revision));
    let mut more = node.value.is_none();
    while more {
        let after: Option<Key> = rows.last().map(|(key, _)| Key::clone(key));
        let slice = |view: View<'_>| {
            etcd_v2::descendants(view, path, recursive, after.as_ref()).take(ROWS).collect::<Vec<_>>()
        };
        let slice = reader.read(slice).await?;
        more = slice.len() == ROWS;
        rows.extend(slice);
        if more {
            tokio::task::yield_now().await;
        }
    }

    Ok(TreeRows { node, index, rows })
}

/// Catches up with all acknowledged writes. Without `quorum`, it gives up after a short time.
async fn prepare_read(app: &App, caller: &Caller, quorum: bool) -> Result<(), ApiError> {
    if !quorum && app.leader().is_some() {
        let timeout = app.node.timing().with_round_trips(CATCH_UP_TIMEOUT, 5);
        let _ = app.read_barrier(caller.deadline.min(Instant::now() + timeout)).await;
    }
    etcd::prepare_read(app, caller, &Selection::Prefix(vec![etcd_v2::RESOURCE_TYPE.0]), !quorum).await
}
