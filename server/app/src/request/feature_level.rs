//! Checks that the cluster has the feature level that an operation needs.

use coracle_api::ErrorCode;
use coracle_store::{FeatureLevel, Store};
use tokio::time::Instant;

use crate::{ApiError, App};

impl App {
    /// Requires that the cluster's feature level has a rule, such as [`FeatureLevel::rate_limits`].
    ///
    /// # Errors
    /// `not_implemented` if it has not, or the leader cannot be reached in time.
    pub async fn require_rule(
        &self,
        rule: impl Fn(FeatureLevel) -> bool,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        if self.has_rule(rule, deadline).await? {
            return Ok(());
        }
        let detail = "the cluster's feature level is too low for this request; upgrade every member to this version, and remove --hold-level";
        Err(ApiError::new(ErrorCode::NotImplemented, detail))
    }

    /// Whether the cluster's feature level has a rule. The node catches up before it returns false.
    pub(crate) async fn has_rule(
        &self,
        rule: impl Fn(FeatureLevel) -> bool,
        deadline: Instant,
    ) -> Result<bool, ApiError> {
        let exists = || rule(self.node.read(Store::level));
        if exists() {
            return Ok(true);
        }
        Box::pin(self.read_barrier(deadline)).await?;
        Ok(exists())
    }
}
