//! Writes what a renewal reports in passing, such as progress or load, without letting it fail the renewal (ADR 0067).

use std::time::Duration;

use coracle_api::ErrorCode;

use crate::ApiError;

/// Clients give up on a renewal long before a large TTL runs out.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Waits for the write during a small part of the time for which the renewal is valid. Returns `None` if the cluster
/// has not confirmed it by then, or has no room for it. The next renewal carries a newer report.
///
/// # Errors
/// The write is rejected for another reason.
pub async fn try_write<T>(
    valid_for: Duration,
    write: impl Future<Output = Result<T, ApiError>>,
) -> Result<Option<T>, ApiError> {
    match tokio::time::timeout(MAX_WAIT.min(valid_for / 4), write).await {
        Ok(Err(error)) if is_temporary(error.code) => Ok(None),
        Ok(decided) => decided.map(Some),
        Err(_) => Ok(None),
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
