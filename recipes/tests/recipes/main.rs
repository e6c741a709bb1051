//! Tests of the recipes: golden tests, and property tests against small reference models.

mod barrier;
mod barrier_queue;
mod counter;
mod cross_recipe;
mod driver;
mod election;
mod etcd_v2;
mod feature_levels;
mod fence;
mod golden;
mod group;
mod latch;
mod lock;
mod queue;
mod rate;
mod schedule;
mod semaphore;
mod service;
mod topic;
