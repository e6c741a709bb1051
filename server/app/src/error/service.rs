//! Converts the rejections of service operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::service::Rejection;

use crate::ApiError;

/// Converts a service rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NotFound => ApiError::new(ErrorCode::InstanceNotFound, "no such instance"),
        Rejection::Replaced(generation) => {
            let detail = format!("the instance was replaced by a newer registration generation={generation}");
            ApiError::new(ErrorCode::InstanceReplaced, detail).with("generation", generation.0)
        }
        Rejection::Lost(session) => {
            let detail = format!(
                "the instance's session has ended; register it again with a new session session={session}"
            );
            ApiError::new(ErrorCode::SessionExpired, detail).with("session", session.to_string())
        }
        Rejection::TooManyInstances(limit) => {
            let detail =
                format!("the service has too many instances limit=instances_per_service max={limit}");
            ApiError::new(ErrorCode::TooLarge, detail)
                .with("limit", "instances_per_service")
                .with("max", limit)
        }
        Rejection::NoSettings => {
            ApiError::new(ErrorCode::ServiceNotFound, "the service has no stored settings")
        }
    }
}
