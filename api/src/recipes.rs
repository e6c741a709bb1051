//! Request and response bodies for the recipes, except queues, which are in [`crate::queue`].

pub(crate) mod barrier;
pub(crate) mod combined;
pub(crate) mod counter;
pub(crate) mod delivery;
pub(crate) mod election;
pub(crate) mod fence;
pub(crate) mod group;
pub(crate) mod hold;
pub(crate) mod instance;
pub(crate) mod latch;
pub(crate) mod lock;
pub(crate) mod rate;
pub(crate) mod schedule;
pub(crate) mod semaphore;
pub(crate) mod service;
mod service_strategy;
pub(crate) mod topic;
