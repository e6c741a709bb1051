//! Tests of waits, topics, subscriptions and services.

mod cancellation;
mod deliveries;
mod service_watches;
mod services;
mod subscriptions;
mod topics;
mod waits;
