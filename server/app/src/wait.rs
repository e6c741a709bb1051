//! The machinery for requests that wait: waking waiters, deferred results, local wait queues, and renewing sessions
//! meanwhile. Replicated wait queues are in `claim`.

pub mod deferred;
pub mod local_queue;
pub mod renewals;
pub mod wakeup;
