//! Reads a server's limits.

use coracle_api::LimitsV2;

use crate::call::Call;
use crate::{Coracle, Error};

impl Coracle {
    /// Returns all limits of the server.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn limits_v2(&self) -> Result<LimitsV2, Error> {
        self.ask(Call::get("/v1/limits")).await
    }
}
