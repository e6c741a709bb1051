//! Handler logic that several resource types share: claims, hold streams, pagination, filters, object reads and watches.

pub mod claims;
pub mod combined;
pub mod filter;
pub mod holds;
pub mod list;
pub mod messages;
pub mod objects;
pub mod settings;
pub mod watch;
