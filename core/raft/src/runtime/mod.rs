//! The runtime abstraction: a node's only access to tasks, threads, sockets, files, the wall clock and randomness.
//!
//! Calls go to tokio and the operating system, unless this thread has entered a [`SimulatedProcess`]. That requires
//! the feature `simulation`; without it, the choice is made at compile time. Monotonic time needs no wrapper: it is
//! `tokio::time::Instant`, whose clock the simulation controls.
//!
//! `tests/tidy` checks that this crate and `server/app` do not bypass this module
//! (`docs/internals/design/state-machine.md`).

pub(crate) mod batch;
pub mod files;
pub(crate) mod priority;
mod raft_runtime;
mod socket;
mod task;
mod thread;
mod watch;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coracle_store::{FeatureLevel, Reply, Store, Timestamp};
use futures::future::BoxFuture;
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::runtime::files::FileSystem;
use crate::types::Entry;

pub use priority::{in_background, shorten_pauses};
pub use raft_runtime::RaftRuntime;
pub use socket::{Connection, Duplex, Listener, SimulatedConnections, Socket};
pub use task::{Task, run_blocking, run_blocking_serially, spawn, spawn_blocking};
pub(crate) use thread::{IoThread, WakeSignal, simulated_disk_delay};

/// One process of a simulation.
pub trait SimulatedProcess {
    /// Runs a task for as long as the process lives.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    fn random(&self) -> u64;
    fn wall_clock(&self) -> Timestamp;
    fn files(&self) -> Arc<dyn FileSystem>;
    /// Returns how long the next blocking operation takes.
    fn disk_time(&self) -> Duration;
    /// Whether the disk is stalled, which also holds up work that has already begun.
    fn is_disk_stalled(&self) -> bool;
    /// # Errors
    /// If the address is in use.
    fn listen(&self, address: SocketAddr) -> io::Result<SimulatedConnections>;
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Connection>>;
    /// Returns the highest feature level that the simulated build supports.
    fn newest_level(&self) -> FeatureLevel;
    /// Called after an entry has been applied, with the resulting state.
    fn applied(&self, entry: &Entry, reply: &Reply, store: &Store);
}

#[cfg(feature = "simulation")]
thread_local! {
    static ENTERED: std::cell::RefCell<Option<Rc<dyn SimulatedProcess>>> = const { std::cell::RefCell::new(None) };
}

/// Makes this thread run as `process`, or as no simulated process. Returns the previous one.
#[cfg(feature = "simulation")]
#[must_use]
pub fn enter(process: Option<Rc<dyn SimulatedProcess>>) -> Option<Rc<dyn SimulatedProcess>> {
    ENTERED.replace(process)
}

#[inline]
pub(crate) fn simulated() -> Option<Rc<dyn SimulatedProcess>> {
    #[cfg(feature = "simulation")]
    return ENTERED.try_with(|entered| entered.borrow().clone()).ok().flatten();
    #[cfg(not(feature = "simulation"))]
    None
}

/// Returns a random value that is suitable for secrets.
#[must_use]
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    match simulated() {
        Some(process) => SmallRng::seed_from_u64(process.random()).random(),
        None => rand::random(),
    }
}

/// Returns the wall-clock time. It jumps when the operating system's clock does.
#[must_use]
pub fn wall_clock() -> Timestamp {
    if let Some(process) = simulated() {
        return process.wall_clock();
    }
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the milliseconds since the machine booted, including suspended time. `None` if the system does not report
/// it.
pub(crate) fn uptime() -> Option<i64> {
    if simulated().is_some() {
        return None;
    }
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    let (seconds, hundredths) = text.split_whitespace().next()?.split_once('.')?;
    Some(seconds.parse::<i64>().ok()? * 1000 + hundredths.parse::<i64>().ok()? * 10)
}

/// Returns the highest feature level that this build supports. A simulation can also act as an older build.
pub(crate) fn newest_level() -> FeatureLevel {
    simulated().map_or(FeatureLevel::NEWEST, |process| process.newest_level())
}

/// Returns the lowest feature level at which this build serves clients.
pub(crate) fn oldest_served_level() -> FeatureLevel {
    FeatureLevel::OLDEST_SERVED.min(newest_level())
}
