//! The requests behind the steps. Each reports its response to the ledger.

pub mod barrier;
pub mod consume;
pub mod keys;
pub mod publish;
pub mod queue;
pub mod retention;
pub mod roles;
pub mod send;
pub mod subscription;
pub mod waiting;
