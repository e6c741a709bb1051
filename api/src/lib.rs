//! The wire types of Coracle's HTTP API, shared by the server and the Rust client.
//!
//! All types follow these rules:
//! - Unknown fields in responses are ignored, so that `/v1` can gain fields.
//! - Unknown fields in request bodies are errors, so that typos are reported.
//! - Integers are JSON numbers below 2^53, and IDs are strings. Bytes are sent as text where possible (see [`Value`]).
//! - No type depends on the store or on Raft, because this crate is the boundary between the server and its clients.

mod amount;
pub mod auth;
mod barrier;
mod cluster;
mod code;
mod counter;
mod delivery;
mod election;
mod fence;
mod frame;
mod group;
mod hold;
mod id;
mod identity;
mod instant;
mod key;
mod kv;
mod latch;
mod limits;
mod lock;
pub mod name;
mod page;
mod problem;
pub mod queue;
#[cfg(feature = "schema")]
pub mod schema;
mod semaphore;
mod service;
mod session;
mod size;
mod span;
pub mod text;
mod topic;
mod trace;
mod txn;
mod value;

pub use barrier::{Barrier, BarrierConfig, BarrierKind, Entered, Entering, Gate, Leaving, NewBarrier, Party};
pub use cluster::{
    Cluster, ClusterSettings, HistoryCompacted, Member, MemberAdd, MemberAdded, MemberChange, MemberState,
    Role, SettingsChange, StateHash, Version,
};
pub use code::{Code, Effect, Retry, UnknownCode};
pub use counter::{Counted, Counter};
pub use delivery::{Overflow, Receipts, Settled, SettledMany};
pub use election::{Candidate, Elected, Election, Leader, Resigned};
pub use fence::{Fence, FencePassed};
pub use frame::{ByeReason, Event, Frame};
pub use group::{Group, GroupMember, Joined, Left};
pub use hold::{Deliveries, Granted, HoldFrame};
pub use id::{InvalidSessionId, SessionId};
pub use identity::{ClusterIdentity, InvalidClusterIdentity};
pub use instant::{Instant, InvalidInstant};
pub use key::Key;
pub use kv::{Deleted, Entry, KvHistory, KvList, KvVersion, Prefix, Put};
pub use latch::{CountedDown, Latch, LatchConfig};
pub use limits::{Limits, LimitsV2};
pub use lock::{
    AcquireMany, Acquired, AcquiredMany, AcquiredOne, Blocker, Broken, Holder, Lock, LockConfig, LockRef,
    Mode, Released, Renewed, Waiter, Waiting, WaitsFor,
};
pub use page::Page;
pub use problem::{InvalidField, PROBLEM_JSON, Problem};
pub use semaphore::{PermitHolder, PermitWaiter, PermitsAcquired, PermitsBroken, Semaphore, SemaphoreConfig};
pub use service::{
    Instance, InstanceRenewed, InvalidRatio, Liveness, Picked, PrometheusGroup, Ratio, Registration, Service,
    ServiceConfig, ServiceInstances, Status, authority,
};
pub use session::{
    Attached, Claim, Hold, Lost, OnExpire, Progress, Session, SessionClosed, SessionCreate, SessionCreated,
    SessionRenew, SessionRenewed, SessionState, Wait,
};
pub use size::{ByteSize, InvalidByteSize};
pub use span::{InvalidSpan, Span};
pub use topic::{
    DeadLetter, Gap, PublishBatch, PublishItem, Published, Subscription, SubscriptionConfig,
    SubscriptionMode, Topic, TopicConfig, TopicDeleted, TopicDelivery, TopicFrame, TopicMessage,
    TopicMessages, TopicReceived,
};
pub use trace::{InvalidTraceParent, TraceParent, trace_state};
pub use txn::{
    Compare, Comparison, Condition, Holding, Operation, OperationResult, Outgoing, Txn, TxnResult,
};
pub use value::{InvalidValue, OCTET_STREAM, TEXT, Value, is_json};
