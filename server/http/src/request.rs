//! Parses the parts of a request: path, query parameters, headers and body.

pub mod body;
pub mod call;
pub mod guards;
pub mod json;
pub mod lifetime;
mod misplaced;
pub mod names;
pub mod query;
pub mod read;
