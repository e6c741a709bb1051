//! All that a node asks of the machine it runs on: tasks, threads, sockets, files, the wall clock, randomness.
//!
//! The answers come from tokio and the operating system, unless a [`Simulated`] process has been entered on this thread.
//! Only the feature `simulation` can do that; without it the choice is made at compile time. Monotonic time needs nothing
//! here: it is `tokio::time::Instant`, whose clock a simulation moves by itself.
//!
//! `tests/tests/tidy` keeps this crate and `server/app` from going around it (ADR 0021).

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
    /// Run a task for as long as the process lives.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    fn random(&self) -> u64;
    fn wall(&self) -> Timestamp;
    fn files(&self) -> Arc<dyn Files>;
    /// How long the next piece of blocking work takes.
    fn disk_time(&self) -> Duration;
    /// Whether the disk is stalled, which also holds up work that has already begun.
    fn is_disk_stalled(&self) -> bool;
    /// # Errors
    /// If the address is taken.
    fn listen(&self, address: SocketAddr) -> io::Result<Arrivals>;
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Connection>>;
    /// The highest level of the log that the simulated build knows.
    fn newest_level(&self) -> Level;
    /// An entry has been applied, and has left this state.
    fn applied(&self, entry: &Entry, reply: &Reply, store: &Store);
}

#[cfg(feature = "simulation")]
thread_local! {
    static ENTERED: std::cell::RefCell<Option<Rc<dyn Simulated>>> = const { std::cell::RefCell::new(None) };
}

/// From now on this thread runs that process, or none. Answers which it ran before.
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

/// A random value, good for secrets.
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

/// The wall clock. Goes wherever the operating system's clock goes.
#[must_use]
pub fn wall() -> Timestamp {
    if let Some(process) = simulated() {
        return process.wall();
    }
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// Milliseconds since the machine was started, asleep or not; `None` where nobody says so.
pub(crate) fn uptime() -> Option<i64> {
    if simulated().is_some() {
        return None;
    }
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    let (seconds, hundredths) = text.split_whitespace().next()?.split_once('.')?;
    Some(seconds.parse::<i64>().ok()? * 1000 + hundredths.parse::<i64>().ok()? * 10)
}

/// The highest level of the log that this build can apply. A simulation also plays older builds.
pub(crate) fn newest_level() -> Level {
    simulated().map_or(Level::NEWEST, |process| process.newest_level())
}
