//! Keeps the superseded methods for error codes.

use coracle_api::{Code, ErrorCode};

use crate::Error;

#[doc(hidden)]
impl Error {
    /// Superseded by [`Self::error_code`].
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.problem().map(|problem| problem.code)
    }

    /// Renamed to [`Self::error_code`].
    #[must_use]
    pub fn code_v2(&self) -> Option<ErrorCode> {
        self.error_code()
    }
}
