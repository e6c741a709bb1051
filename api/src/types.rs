//! Basic types that many bodies and headers share: IDs, timestamps, keys, limits, values and trace context.

pub(crate) mod cluster_identity;
pub(crate) mod instant;
pub(crate) mod key;
pub(crate) mod limit;
pub(crate) mod session_id;
pub(crate) mod trace;
pub(crate) mod value;
pub(crate) mod value_encoding;
