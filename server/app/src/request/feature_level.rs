//! Checks that the cluster has the feature level that an operation needs.

use coracle_api::ErrorCode;
use coracle_store::{FeatureLevel, Store};
use tokio::time::Instant;

use crate::{ApiError, App};

impl App {
    /// Requires that the cluster has reached a feature level. See [`FeatureLevel`].
    ///
    /// # Errors
    /// `not_implemented` if it has not, or the leader cannot be reached in time.
    pub async fn require_level(&self, level: FeatureLevel, deadline: Instant) -> Result<(), ApiError> {
        if self.has_level(level, deadline).await? {
            return Ok(());
        }
        let detail = "the cluster's feature level is too low for this request; upgrade every member to this version, and remove --hold-level";
        Err(ApiError::new(ErrorCode::NotImplemented, detail))
    }

    /// Whether the cluster has reached a feature level. The node catches up before it returns false.
    pub(crate) async fn has_level(&self, level: FeatureLevel, deadline: Instant) -> Result<bool, ApiError> {
        let exists = || self.node.read(Store::level) >= level;
        if exists() {
            return Ok(true);
        }
        Box::pin(self.read_barrier(deadline)).await?;
        Ok(exists())
    }
}
