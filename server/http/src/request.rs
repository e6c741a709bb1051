//! Parses the parts of a request: path, query parameters, headers and body. `extract` has the extractors.

pub mod body;
pub mod call;
pub mod conditions;
pub mod extract;
pub mod field;
pub mod guards;
pub mod headers;
pub mod json;
pub mod lifetime;
mod misplaced;
pub mod names;
pub mod param;
pub mod query;
pub mod read;
pub mod write;
