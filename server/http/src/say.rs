//! Builds responses: JSON bodies, errors, headers, list cursors and stream frames.

pub mod cursor;
pub mod former;
pub mod frame;
pub mod json;
pub mod made;
pub mod problem;
pub mod respond;
pub mod wire;
