//! Implements the commands for the built-in recipes, such as locks, elections, queues, topics and services.

pub(crate) mod barrier;
pub(crate) mod claim;
pub(crate) mod counter;
mod dismiss;
pub(crate) mod election;
pub(crate) mod fence;
pub(crate) mod group;
pub(crate) mod latch;
pub(crate) mod lock;
pub(crate) mod queue;
pub(crate) mod rate;
pub(crate) mod schedule;
pub(crate) mod semaphore;
pub(crate) mod service;
pub(crate) mod topic;
