//! Keeps the superseded types and methods for error codes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::same_schema;
use crate::code::{code_enum, with_frozen_codes};
use crate::{Effect, ErrorCode, Problem, Retry, UnknownCode};

macro_rules! frozen_code {
    ($($variant:ident $text:literal $status:literal $retry:ident $effect:ident $title:literal;)*) => {
        code_enum! {
            /// Superseded by `ErrorCode`. A code that was added after version 0.1.2 is `Unrecognised` here.
            Code: $($variant $text $status $retry $effect $title;)*
        }

        impl From<Code> for ErrorCode {
            fn from(code: Code) -> Self {
                match code { $(Code::$variant => Self::$variant,)* Code::Unrecognised => Self::Unrecognised }
            }
        }
    };
}

with_frozen_codes!(frozen_code);
same_schema!(Code, ErrorCode);

#[doc(hidden)]
impl Problem {
    /// Superseded by [`Self::from_code`].
    #[must_use]
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self::from_code(code.into(), detail)
    }

    /// Renamed to [`Self::from_code`].
    #[must_use]
    pub fn new_v2(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self::from_code(code, detail)
    }

    /// Renamed to [`Self::error_code`].
    #[must_use]
    pub fn code_v2(&self) -> ErrorCode {
        self.error_code()
    }
}
