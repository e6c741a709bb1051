//! Tests of the generator itself: what it sends, what it refuses to count, and its arithmetic.

mod background_work;
mod clusters;
mod dns;
mod etcd;
mod fake;
mod fake_etcd;
mod formats;
mod loads;
mod peers;
mod tables;
mod targets;
mod zookeeper;

use coracle_test_support::clock;

/// Runs `work` on the stepped clock, so that a busy machine does not shorten the window of a load.
fn on_one_thread<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { clock::start(1) });
    tokio::task::LocalSet::new().block_on(&runtime, work)
}
