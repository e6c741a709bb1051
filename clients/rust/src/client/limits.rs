//! Reads a server's limits.

use coracle_api::LimitsV2;

use crate::call::ApiCall;
use crate::{Coracle, Error};

impl Coracle {
    /// Returns all limits of the server.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn limits_v2(&self) -> Result<LimitsV2, Error> {
        self.request_json(ApiCall::get("/v1/limits")).await
    }
}
