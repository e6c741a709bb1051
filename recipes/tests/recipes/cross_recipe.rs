//! Tests of behavior that several recipes share.

mod allowance;
mod bulk_operations;
mod claim_races;
mod combined_calls;
mod crashing_jobs;
mod delivery_races;
mod edge_cases;
mod enum_encoding;
mod multi_lock_races;
mod revocation;
mod stored_replies;
mod timer_turns;
mod wait_queue_properties;
