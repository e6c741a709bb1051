//! Limits how long a renewal waits for the update that it carries, which needs the disks
//! (`docs/internals/design/replication.md`).

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_raft::Unavailable;
use tokio::time::timeout;

use crate::ApiError;
use crate::app::must_not_wait;

/// Clients give up on a renewal long before a large TTL runs out.
const MAX_OPTIONAL_WAIT: Duration = Duration::from_secs(1);
/// Beyond the connection limit, other renewals need the slot.
const MAX_WAIT_IN_RESERVE: Duration = Duration::from_millis(100);

/// Writes an update that a client repeats only until a renewal succeeds.
///
/// # Errors
/// The write fails, or is not confirmed in time. If it is applied later, the retry has nothing to change.
pub async fn required<T>(write: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    if !must_not_wait() {
        return write.await;
    }
    timeout(MAX_WAIT_IN_RESERVE, write).await.map_err(|_| Unavailable::CommitTimeout)?
}

/// Writes an update that every renewal repeats, during a small part of the time for which this one is valid. Returns
/// false if the cluster has not confirmed it by then, or has no room for it.
///
/// # Errors
/// The write is rejected for another reason.
pub async fn optional(
    valid_for: Duration,
    write: impl Future<Output = Result<(), ApiError>>,
) -> Result<bool, ApiError> {
    match timeout(MAX_OPTIONAL_WAIT.min(valid_for / 4), required(write)).await {
        Ok(Err(error)) if is_temporary(error.code) => Ok(false),
        Ok(decided) => decided.map(|()| true),
        Err(_) => Ok(false),
    }
}

fn is_temporary(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CommitTimeout
            | ErrorCode::NoLeader
            | ErrorCode::Overloaded
            | ErrorCode::DiskFull
            | ErrorCode::QuotaExceeded
    )
}
