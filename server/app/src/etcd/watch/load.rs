//! Reads for a watch whose next revision is not in memory: from the archive, or across compacted revisions.
//!
//! Each read is a task of its own. So the other watches of the stream continue meanwhile, and a stream whose client has
//! stopped reading holds none of the node's slots for disk reads.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use coracle_raft::node::ChangeRun;
use coracle_raft::runtime;
use coracle_store::{HistoryError, Revision, Selection, Store};
use futures::FutureExt;
use futures::future::RemoteHandle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::App;
use crate::etcd::gap::{self, QuietRange};

/// The number of reads of one stream that are running or whose results are unsent. Other watches wait for their turn.
const LOADS_PER_STREAM: usize = 4;
/// The maximum size of the changes of one read, in bytes. A larger change is read alone.
const LOAD_BYTES: usize = 1024 * 1024;

/// Starts the reads of one stream, and bounds their memory.
pub struct Loader(Arc<Semaphore>);

/// A read in progress. Dropping it cancels the read.
pub struct Load(RemoteHandle<(Result<Loaded, HistoryError>, Option<OwnedSemaphorePermit>)>);

pub enum Loaded {
    Changes(ChangeRun),
    /// The next revision is compacted, but the range has not changed since.
    Quiet(QuietRange),
    /// The watch cannot continue at or before this revision.
    Compacted(Revision),
}

impl Loader {
    pub fn new() -> Self {
        Self(Arc::new(Semaphore::new(LOADS_PER_STREAM)))
    }

    /// Starts reading the selected changes after `after`, at most up to `upto`.
    pub fn start(
        &self,
        app: &App,
        selection: Selection,
        (after, upto): (Revision, Revision),
        max_bytes: usize,
    ) -> Load {
        let app = app.clone();
        let slots = self.0.clone();
        let read = async move {
            let slot = slots.acquire_owned().await.ok();
            (load(&app, selection, (after, upto), max_bytes.min(LOAD_BYTES)).await, slot)
        };
        let (task, result) = read.remote_handle();
        drop(runtime::spawn(task));
        Load(result)
    }
}

impl Load {
    pub fn poll(&mut self, waker: &Waker) -> Poll<Result<Loaded, HistoryError>> {
        self.0.poll_unpin(&mut Context::from_waker(waker)).map(|(loaded, _slot)| loaded)
    }
}

async fn load(
    app: &App,
    selection: Selection,
    (after, upto): (Revision, Revision),
    max_bytes: usize,
) -> Result<Loaded, HistoryError> {
    let selections = std::slice::from_ref(&selection);
    let compacted = || app.node.read(Store::archive_start);
    // A watch may start at the revision that an etcd client has compacted to. The archive keeps that change for it.
    let archived = app.node.read(|store| store.archive_start()..store.tail_start());
    let read = if archived.contains(&after) {
        let read =
            app.node.archive().events_after(after, upto.min(archived.end), selections, max_bytes).await;
        read.map_err(|error| if after < compacted() { HistoryError::Compacted(compacted()) } else { error })
    } else {
        app.node.changes_after(after, upto, selections, max_bytes).await
    };

    match read {
        Err(HistoryError::Compacted(_) | HistoryError::BeforeRestore(_)) if after < compacted() => {
            let quiet = gap::check(app, &selection, after.next()).await?;
            Ok(quiet.map_or_else(|| Loaded::Compacted(compacted()), Loaded::Quiet))
        }
        // The selected events of this revision are too large to send.
        Err(HistoryError::Compacted(oversized)) => Ok(Loaded::Compacted(oversized)),
        read => read.map(Loaded::Changes),
    }
}
