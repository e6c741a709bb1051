//! The peer handshake. Both sides of a new connection identify themselves, and each accepts or rejects the other before
//! any request is processed.

pub(crate) mod duplicate_process;
pub(crate) mod hello;
pub(crate) mod inbound;
pub(crate) mod reject;
pub(crate) mod restored;
