//! Converts the rejections of barrier operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::barrier::{BreakReason, Kind, Rejection};

use crate::ApiError;

/// Converts a barrier rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NotFound => ApiError::new(ErrorCode::BarrierNotFound, "no such barrier"),
        Rejection::OtherKind(kind) => {
            let detail = match kind {
                Kind::Gate => "the barrier is a gate; open it, close it or wait for it",
                Kind::Cyclic => "the barrier is a cyclic barrier; enter it instead",
                Kind::Double => "the barrier is a double barrier; enter or leave it instead",
            };
            ApiError::new(ErrorCode::AlreadyExists, detail).with("kind", kind_name(*kind))
        }
        Rejection::InUse(config) => {
            let detail = "the barrier exists with a different configuration and is in use; retry when no party is at it";
            let error = ApiError::new(ErrorCode::AlreadyExists, detail).with("kind", kind_name(config.kind));
            error.with("parties", config.parties)
        }
        Rejection::Waiting { waiting, parties } => {
            let detail = format!("not all parties have arrived waiting={waiting} parties={parties}");
            ApiError::new(ErrorCode::BarrierWaiting, detail).with("waiting", waiting).with("parties", parties)
        }
        Rejection::Broken(generation, why) => broken(*generation, *why),
        Rejection::NotMember(id) => ApiError::new(
            ErrorCode::MemberNotFound,
            format!("the id is not a declared member of the barrier id={id}"),
        )
        .with("id", id),
        Rejection::NotInside => ApiError::new(
            ErrorCode::NotHolder,
            "the party is not at the barrier, or entered it with another session",
        ),
        Rejection::TooManyWaiters(limit) => ApiError::new(
            ErrorCode::TooManyWaiters,
            format!("the barrier has reached its limit of waiters; retry later max={limit}"),
        )
        .with("max", limit),
        Rejection::NoSuchGeneration(current) => {
            let detail = format!("the barrier has not reached that generation yet current={current}");
            ApiError::invalid_argument("generation", detail).with("current", current)
        }
    }
}

/// The error for a generation that broke, or whose outcome is no longer known.
pub fn broken(generation: u64, why: BreakReason) -> ApiError {
    let reason = why.name();
    let what = match why {
        BreakReason::Forgotten => "the outcome of the barrier's generation is no longer known",
        _ => "the barrier broke before all parties arrived",
    };
    let detail = format!("{what} generation={generation} reason={reason}");
    ApiError::new(ErrorCode::BarrierBroken, detail).with("generation", generation).with("reason", reason)
}

/// The error of a party that has left a double barrier whose other parties have not all done so.
pub fn not_all_left(generation: u64, why: BreakReason) -> ApiError {
    let reason = why.name();
    let detail = format!(
        "the party has left, but another may not have finished generation={generation} reason={reason}"
    );
    let error =
        ApiError::new(ErrorCode::BarrierBroken, detail).with("generation", generation).with("reason", reason);
    error.with_unknown_effect()
}

/// The error of a strict leave that has only withdrawn a claim, and so knows nothing of the others' work.
pub fn not_inside() -> ApiError {
    let detail = "the party has withdrawn instead of leaving from inside, so others may still be working";
    ApiError::new(ErrorCode::NotHolder, detail).with_unknown_effect()
}

/// The API name of a kind of barrier.
fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Gate => "gate",
        Kind::Cyclic => "cyclic",
        Kind::Double => "double",
    }
}
