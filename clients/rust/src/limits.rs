//! The limits of a server.

use coracle_api::LimitsV2;

use crate::call::Call;
use crate::{Coracle, Error};

impl Coracle {
    /// All limits of the server.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn limits_v2(&self) -> Result<LimitsV2, Error> {
        self.ask(Call::get("/v1/limits")).await
    }
}
