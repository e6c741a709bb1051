//! Parses the parts of a request: path, query parameters, headers and body.

pub mod body;
pub mod call;
pub mod ephemeral;
pub mod guards;
pub mod json;
mod misplaced;
pub mod names;
pub mod query;
pub mod read;
