//! Tests of waits, topics, subscriptions and services.

mod cancellation;
mod services;
mod subscriptions;
mod topics;
mod waits;
