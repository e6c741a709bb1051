//! The async Rust client for Coracle, a coordination service with keys, locks, elections, queues and service discovery.
//!
//! ```no_run
//! # async fn example() -> Result<(), coracle_client::Error> {
//! use std::time::Duration;
//! use coracle_client::Coracle;
//!
//! let c = Coracle::connect(["http://127.0.0.1:7070"]).await?;
//! c.kv().put("app/color", "blue").await?;
//! let session = c.session().ttl(Duration::from_secs(15)).name("worker-3").open().await?;
//! let lock = c.lock("deploy").session(&session).wait(Duration::from_secs(60)).acquire().await?;
//! lock.run(|fence| { let kv = c.kv(); async move { kv.put("x", "1").fence(fence).await } }).await?;
//! lock.release().await?;
//! # Ok(()) }
//! ```
//!
//! The client handles the following:
//! - Failover: it uses one endpoint until that fails, then moves to the next, with backoff.
//! - Idempotent retries: all attempts of a write carry the same `Idempotency-Key`, so it is applied at most once.
//! - Authentication: it sends a token with every call, and logs in again when a login ends.
//! - Streams: they resume after a disconnect without losing or repeating a change, and report any gap.
//! - Service registrations: they are renewed, health-checked, and recreated after a loss (`c.service("web").register(..)`).
//! - Workers: they renew their deliveries, acknowledge on `Ok` and requeue on `Err` (`c.queue("mail").worker()`).
//! - Sessions: they are kept alive. A loss is reported as an event, by cancelling the guarded block, and as an error.
//!
//! The client deliberately contains no state machine logic. Wait queues, fencing tokens and expiry are all in the
//! server.

mod auth;
mod backoff;
mod call;
mod changes;
mod claim_target;
mod cleanup;
mod client;
mod clock;
mod cluster;
mod combiner;
#[doc(hidden)]
pub mod curl;
mod error;
mod escape;
mod fencing_token;
mod history;
mod keepalive;
mod kv;
mod list_query;
mod recipes;
mod renewer;
mod resumable_stream;
mod session;
mod session_name;
mod session_status;
pub mod testing;
mod transport;
mod txn;
mod watch;

pub use auth::{Auth, Expect, draw_token};
pub use changes::{Changes, ChangesBuilder, ChangesUpdate};
pub use client::{Builder, Coracle};
pub use cluster::ClusterApi;
pub use cluster::dismissal::Dismissal;
pub use cluster::snapshot::Snapshot;
pub use cluster::summary::{SummaryUpdate, SummaryWatch};
pub use coracle_api as api;
/// Shell quoting, for commands that the CLI prints for the user to run.
#[doc(hidden)]
pub use curl::quote;
pub use error::{Error, LossReason};
pub use fencing_token::Fence;
pub use history::HistorySearch;
pub use keepalive::Session;
pub use kv::list::{History, List};
pub use kv::versions::{DiffVersions, ListVersions, Rollback, SetVersionPolicy, Versions};
pub use kv::{Delete, DeleteRange, Get, Kv, Put};
pub use list_query::ListQuery;
pub use recipes::barrier::{Barrier, Enter};
pub use recipes::collection::All;
pub use recipes::counter::{AddToCounter, Counter, SetCounter};
pub use recipes::election::{Campaign, Elections};
pub use recipes::fence::FencedResource;
pub use recipes::group::{Group, Join, Membership};
pub use recipes::guard::ClaimGuard;
pub use recipes::latch::Latch;
pub use recipes::lock::{Acquire, Locks};
pub use recipes::queue::{Job, MessageSearch, Queue, SendMessage};
pub use recipes::rate::{RateLimiter, TakeTokens};
pub use recipes::receive::{Nack, Receive};
pub use recipes::registration::{
    Health, HealthCheck, Instance, Registration, RegistrationEnd, RegistrationState,
};
pub use recipes::schedule::Schedule;
pub use recipes::semaphore::Semaphores;
pub use recipes::service::{
    InstanceCache, InstanceFilter, Pick, ResolvedInstance, Resolver, Service, Services,
};
pub use recipes::topic::{
    Consume, Delivery, MessageUpdate, Messages, Publish, Subscribe, Subscription, Topic,
};
/// For the CLI, which supervises a process for each job. Not part of the stable API.
#[doc(hidden)]
pub use recipes::worker::{FedJob, JobFeed};
pub use recipes::worker::{Postpone, Worker};
pub use session::{OpenSession, Sessions};
pub use session_name::default_session_name;
pub use session_status::SessionState;
pub use transport::ROTATION_GRACE;
pub use transport::tls::TlsOptions;
pub use txn::TxnBuilder;
pub use watch::{WatchBuilder, WatchUpdate, Watcher};
