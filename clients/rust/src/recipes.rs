//! The handles for the recipes: locks, elections, queues, topics, services and the others.

pub(crate) mod barrier;
mod claim_handle;
pub(crate) mod collection;
pub(crate) mod counter;
pub(crate) mod election;
pub(crate) mod fence;
pub(crate) mod group;
pub(crate) mod guard;
pub(crate) mod latch;
pub(crate) mod lock;
pub(crate) mod nesting;
pub(crate) mod queue;
pub(crate) mod rate;
pub(crate) mod receive;
pub(crate) mod registration;
mod rejections;
pub(crate) mod schedule;
pub(crate) mod semaphore;
pub(crate) mod service;
pub(crate) mod topic;
pub(crate) mod worker;
