//! Fences: each records the highest fencing token seen for an external store that cannot check tokens itself.

use coracle_recipes::fence::{self, Fence, Operation, Outcome};
use coracle_store::Revision;

use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Reads and lists fences. The value is `None` for a resource that was never checked.
pub static FENCES: ObjectReader<Option<Fence>> = ObjectReader {
    recipe: fence::NAME,
    names: fence::names,
    read: |view, name, _| Some(fence::read(view, name)),
    scans_all_keys: false,
};

/// The result of a successful [`check`]: the highest token that the resource has now seen.
#[derive(Debug, Clone, Copy)]
pub struct FenceCheck {
    pub token: Revision,
    /// The previous highest token, if there was one.
    pub previous: Option<Revision>,
}

/// Checks a fencing token against the resource's fence, and records it.
///
/// # Errors
/// The fence has seen a higher token.
pub async fn check(
    app: &App,
    caller: Caller,
    resource: &str,
    token: Revision,
) -> Result<AppReply<FenceCheck>, ApiError> {
    app.run_recipe(caller, Operation::Check(resource.into(), token)).await?.and_then(
        |outcome| match outcome {
            Outcome::Passed(token, previous) => Ok(FenceCheck { token, previous }),
            other => Err(ApiError::unexpected_outcome(&other)),
        },
    )
}

/// Deletes a resource's fence. Returns the number deleted: 1 or 0.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn delete(app: &App, caller: Caller, resource: &str) -> Result<AppReply<u64>, ApiError> {
    app.run_recipe(caller, Operation::Delete(resource.into())).await?.and_then(|outcome| match outcome {
        Outcome::Deleted(seen) => Ok(seen.is_some().into()),
        other => Err(ApiError::unexpected_outcome(&other)),
    })
}

/// Deletes all fences whose names start with `prefix`, and returns their number.
///
/// # Errors
/// The write fails (see [`App::write`]).
pub async fn delete_prefix(app: &App, caller: &Caller, prefix: &str) -> Result<AppReply<u64>, ApiError> {
    app.delete_prefix(caller, prefix, Operation::DeleteByPrefix, |outcome| match outcome {
        Outcome::DeletedByPrefix(forgotten) => Some(forgotten),
        _ => None,
    })
    .await
}
