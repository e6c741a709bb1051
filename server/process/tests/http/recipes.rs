//! Tests of waits, queues, topics, subscriptions and services.

mod cancellation;
mod combined;
mod deliveries;
mod fan_in;
mod idle_receivers;
mod idle_waiters;
mod lock_break;
mod lock_nesting;
mod message_traces;
mod queues;
mod renewals;
mod service_lists;
mod service_watches;
mod services;
mod settings;
mod subscription_changes;
mod subscriptions;
mod timed;
mod topics;
mod waits;
