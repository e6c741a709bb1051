//! Loads the node's certificates, keys and peer secret, warns before they expire, and reloads them when their files
//! change.

pub(crate) mod certificates;
pub(crate) mod reload;
