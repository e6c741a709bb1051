//! Handler logic that several resource types share: claims, hold streams, pagination, object reads and watches.

pub mod claims;
pub mod holds;
pub mod list;
pub mod objects;
pub mod watch;
