//! Builds responses: JSON bodies, errors, headers, list cursors and stream frames.

pub mod cursor;
pub mod frame;
pub mod frame_cache;
pub mod json;
pub mod legacy;
pub mod overload;
pub mod problem;
pub mod respond;
pub mod wire;
