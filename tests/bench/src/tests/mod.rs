//! Tests of the generator itself: what it sends, what it refuses to count, and its arithmetic.

mod background_work;
mod clusters;
mod dns;
mod etcd;
mod fake;
mod fake_etcd;
mod formats;
mod loads;
mod others;
mod peers;
mod steadiness;
mod tables;
mod targets;
