//! Reads openraft's state on its core task.

use openraft::RaftState;
use openraft::errors::Fatal;
use tokio::sync::oneshot;

use crate::state::inner::Raft;
use crate::types::RaftTypes;

/// Like `Raft::with_raft_state`, which logs an error whenever its caller has stopped waiting.
///
/// # Errors
/// Raft has stopped.
pub async fn read<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<RaftTypes>) -> T + Send + 'static,
) -> Result<T, Fatal<RaftTypes>> {
    let (done, result) = oneshot::channel();
    raft.external_request(|state| {
        let _ = done.send(read(state));
    })
    .await?;
    result.await.map_err(|_| Fatal::Stopped)
}
