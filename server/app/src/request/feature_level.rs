//! Checks that the cluster has the feature level that an operation needs.

use coracle_api::ErrorCode;
use coracle_store::{FeatureLevel, Store};
use tokio::time::Instant;

use crate::{ApiError, App};

impl App {
    /// Requires that the cluster's feature level has a rule that the previous release lacks.
    ///
    /// # Errors
    /// `not_implemented` if it has not, or the leader cannot be reached in time.
    pub async fn require_rule(
        &self,
        rule: fn(FeatureLevel) -> bool,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let exists = || rule(self.node.read(Store::level));
        if !exists() {
            Box::pin(self.read_barrier(deadline)).await?;
        }
        let detail = "the cluster's feature level is too low for this request; upgrade every member to this version, and remove --hold-level";
        if exists() { Ok(()) } else { Err(ApiError::new(ErrorCode::NotImplemented, detail)) }
    }

    /// Waits until this node has a state that it may show: one that is neither empty nor that of an old release.
    ///
    /// # Errors
    /// The leader cannot be reached in time.
    pub async fn require_served_level(&self, deadline: Instant) -> Result<(), ApiError> {
        if self.node.is_level_served() { Ok(()) } else { Box::pin(self.read_barrier(deadline)).await }
    }
}
