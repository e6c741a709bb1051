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
//! - Service registrations: they are renewed, and recreated after a loss (`c.service("web").register(..)`).
//! - Sessions: they are kept alive. A loss is reported as an event, by cancelling the guarded block, and as an error.
//!
//! The client deliberately contains no state machine logic. Wait queues, fencing tokens and expiry are all in the
//! server.

mod all;
mod auth;
mod backoff;
mod barrier;
mod call;
mod client;
mod clock;
mod cluster;
mod counter;
#[doc(hidden)]
pub mod curl;
mod election;
mod endpoint;
mod errand;
mod error;
mod escape;
mod fence;
mod follow;
mod group;
mod guard;
mod healing;
mod inbox;
mod keeper;
mod kv;
mod latch;
mod limits;
mod list;
mod lock;
mod names;
mod queue;
mod registration;
mod semaphore;
mod service;
mod session;
mod snapshot;
mod ticket;
mod tls;
mod topic;
mod transport;
mod txn;
mod watch;

pub use all::All;
pub use auth::{Auth, Expect, draw_token};
pub use barrier::{Barrier, Enter};
pub use client::{Builder, Coracle};
pub use cluster::ClusterApi;
pub use coracle_api as api;
pub use counter::{AddToCounter, Counter, SetCounter};
/// Shell quoting, for commands that the CLI prints for the user to run.
#[doc(hidden)]
pub use curl::quote;
pub use election::{Campaign, Elections};
pub use error::{Error, LossReason};
pub use fence::FencedResource;
pub use group::{Group, Join, Membership};
pub use guard::{ClaimGuard, Fence};
pub use inbox::{Nack, Receive};
pub use keeper::{Session, SessionState};
pub use kv::{Delete, DeleteRange, Get, Kv, Put};
pub use latch::Latch;
pub use list::{History, List};
pub use lock::{Acquire, Locks};
pub use queue::{Job, Queue, SendMessage};
pub use registration::{Instance, Registration, RegistrationEnd, RegistrationState};
pub use semaphore::Semaphores;
pub use service::{Pick, Seen, Service, Services};
pub use session::{OpenSession, Sessions};
pub use snapshot::Snapshot;
pub use tls::TlsOptions;
pub use topic::{Consume, Delivery, MessageUpdate, Messages, Publish, Subscribe, Subscription, Topic};
pub use transport::ROTATION_GRACE;
pub use txn::TxnBuilder;
pub use watch::{Update, Watch, WatchBuilder};
