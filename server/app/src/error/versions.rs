//! Converts the errors of key versions into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_store::versions::VersionError;

use super::rejection::key_text;
use crate::ApiError;

pub(super) fn rejection_error(error: &VersionError) -> ApiError {
    match error {
        VersionError::NotVersioned(key) => {
            let detail = format!(
                "no versioned prefix covers this key or prefix; create one with `coracle kv versioning set` key={}",
                key.name().escape_ascii()
            );
            ApiError::new(ErrorCode::InvalidArgument, detail)
                .with("reason", "not_versioned")
                .with("key", key_text(key))
        }
        VersionError::Overlaps(prefix) => {
            let detail = format!(
                "versioned prefixes must not overlap; change or delete the existing policy prefix={}",
                prefix.name().escape_ascii()
            );
            ApiError::new(ErrorCode::AlreadyExists, detail).with("prefix", key_text(prefix))
        }
        VersionError::BeingDeleted(prefix) => {
            let detail = format!(
                "the versions of a deleted policy are still being removed; send a new request in a few seconds prefix={}",
                prefix.name().escape_ascii()
            );
            ApiError::new(ErrorCode::AlreadyExists, detail)
                .with("reason", "being_deleted")
                .with("prefix", key_text(prefix))
        }
        VersionError::Gone(key, oldest) => {
            let detail = format!(
                "the versions of this key or prefix do not reach back to that revision; choose a later revision, or single keys key={} oldest_revision={oldest}",
                key.name().escape_ascii()
            );
            ApiError::new(ErrorCode::Compacted, detail)
                .with("key", key_text(key))
                .with("compact_revision", oldest)
        }
    }
}
