//! Long-lived responses: watch streams report changes, and hold streams keep a session or a claim while the client
//! stays connected.

pub mod changes;
pub mod hold;
pub mod watch;
