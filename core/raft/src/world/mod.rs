//! The runtime abstraction: a node's only access to tasks, threads, sockets, files, the wall clock and randomness.
//!
//! Calls go to tokio and the operating system, unless this thread has entered a [`SimulatedProcess`]. That requires
//! the feature `simulation`; without it, the choice is made at compile time. Monotonic time needs no wrapper: it is
//! `tokio::time::Instant`, whose clock the simulation controls.
//!
//! `tests/tests/tidy` checks that this crate and `server/app` do not bypass this module (ADR 0021).

pub(crate) mod priority;
mod runtime;
mod socket;
mod task;
mod thread;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coracle_store::{Level, Reply, Store, Timestamp};
use futures::future::BoxFuture;
use rand::distr::{Distribution, StandardUniform};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::files::Files;
use crate::types::Entry;

pub use priority::{hurry, in_background};
pub use runtime::Runtime;
pub use socket::{Arrivals, Connection, Duplex, Listener, Socket};
pub use task::{Task, aside, aside_in_turn, spawn, spawn_blocking};
pub(crate) use thread::{Bell, Thread, disk_time};

/// One process of a simulation.
pub trait Simulated {
    /// Runs a task for as long as the process lives.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    fn random(&self) -> u64;
    fn wall(&self) -> Timestamp;
    fn files(&self) -> Arc<dyn Files>;
    /// Returns how long the next blocking operation takes.
    fn disk_time(&self) -> Duration;
    /// Whether the disk is stalled, which also holds up work that has already begun.
    fn is_disk_stalled(&self) -> bool;
    /// # Errors
    /// If the address is in use.
    fn listen(&self, address: SocketAddr) -> io::Result<Arrivals>;
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Connection>>;
    /// Returns the highest feature level that the simulated build supports.
    fn newest_level(&self) -> Level;
    /// Called after an entry has been applied, with the resulting state.
    fn applied(&self, entry: &Entry, reply: &Reply, store: &Store);
}

#[cfg(feature = "simulation")]
thread_local! {
    static ENTERED: std::cell::RefCell<Option<Rc<dyn Simulated>>> = const { std::cell::RefCell::new(None) };
}

/// Makes this thread run as `process`, or as no simulated process. Returns the previous one.
#[cfg(feature = "simulation")]
#[must_use]
pub fn enter(process: Option<Rc<dyn Simulated>>) -> Option<Rc<dyn Simulated>> {
    ENTERED.replace(process)
}

#[inline]
pub(crate) fn simulated() -> Option<Rc<dyn Simulated>> {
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
pub fn wall() -> Timestamp {
    if let Some(process) = simulated() {
        return process.wall();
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
pub(crate) fn newest_level() -> Level {
    simulated().map_or(Level::NEWEST, |process| process.newest_level())
}
