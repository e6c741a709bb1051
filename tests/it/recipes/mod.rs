//! Tests of the recipes on real clusters, also while nodes crash.

mod barriers;
mod clocks;
mod elections_crash;
mod lock_streams;
mod locks;
mod queues;
mod queues_crash;
mod rates;
mod schedules;
mod services;
mod sessions;
mod sessions_faults;
mod stalled_waits;
mod topics;
