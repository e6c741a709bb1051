//! The wire types of Coracle's HTTP API, shared by the server and the Rust client.
//!
//! All types follow these rules:
//! - Unknown fields in responses are ignored, so that `/v1` can gain fields.
//! - Unknown fields in request bodies are errors, so that typos are reported.
//! - Integers are JSON numbers below 2^53, and IDs are strings. Bytes are sent as text where possible (see [`Value`]).
//! - No type depends on the store or on Raft, because this crate is the boundary between the server and its clients.

pub mod auth;
mod changes;
mod cluster;
mod cluster_status;
mod code;
mod decimal;
mod event;
mod frame;
mod history;
mod known_fields;
mod kv;
mod limits;
pub mod name;
mod page;
mod problem;
pub mod queue;
mod recipes;
mod renewals;
#[cfg(feature = "schema")]
pub mod schema;
mod session;
mod size;
mod span;
mod summary;
pub mod text;
mod txn;
mod types;
mod versions;

pub use changes::{ChangedNames, ChangesFrame};
pub use cluster::{
    HistoryCompacted, Member, MemberAdd, MemberAdded, MemberChange, MemberState, Role, StateHash, Version,
};
pub use cluster_status::{ClusterInfo, HistoryStatus, SettingsInfo, SettingsUpdate};
pub use code::{Effect, ErrorCode, Retry, UnknownCode};
pub use event::{EventInfo, MessageOrigin};
pub use frame::{ByeReason, WatchFrame};
pub use history::{History, HistoryEvent};
pub use kv::{DeleteResult, Deleted, Entry, KvHistory, KvPage, KvVersion, ListedEntry, Prefix, Put};
pub use limits::ServerLimits;
pub use page::{Page, ResultPage};
pub use problem::{InvalidField, PROBLEM_JSON, Problem};
pub use recipes::barrier::{
    Barrier, BarrierConfig, BarrierKind, Entered, Entering, Gate, Leaving, NewBarrier, Party,
};
pub use recipes::combined::{
    CombinedResult, CombinedResults, CombinedSend, CombinedSends, MAX_COMBINED_SENDS,
};
pub use recipes::counter::{Counted, Counter};
pub use recipes::delivery::{Overflow, ReceiptResult, ReceiptResults, Receipts};
pub use recipes::election::{Candidate, Elected, Election, Leader, Resigned};
pub use recipes::fence::{Fence, FencePassed};
pub use recipes::group::{Group, GroupMember, Joined, Left};
pub use recipes::hold::{Deliveries, Granted, HoldFrame};
pub use recipes::instance::{INSTANCE_NOTE_BYTES, InstanceInfo, InstanceList, InstanceSpec, PickedInstances};
pub use recipes::latch::{CountedDown, Latch, LatchConfig};
pub use recipes::lock::{
    AcquireMany, Acquired, AcquiredMany, AcquiredOne, Blocker, Broken, Holder, Lock, LockConfig, LockRef,
    Mode, Released, Renewed, Waiter, Waiting, WaitsFor,
};
pub use recipes::rate::{InvalidRate, Rate, RateLimit, RateTaken};
pub use recipes::schedule::{
    Schedule, ScheduleCatchUp, ScheduleConfig, ScheduleMessage, ScheduleOverlap, ScheduleRun,
    ScheduleRunState, ScheduleTotals, ScheduleTriggered,
};
pub use recipes::semaphore::{
    PermitHolder, PermitWaiter, PermitsAcquired, PermitsBroken, Semaphore, SemaphoreConfig,
};
pub use recipes::service::{
    DefaultStrategy, InstanceRenewed, InvalidRatio, Liveness, PrometheusGroup, Ratio, ServiceInfo,
    ServiceSpec, Status, authority,
};
pub use recipes::topic::{
    DeadLetter, Gap, HeldBack, PublishBatch, PublishItem, Published, SubscriptionInfo, SubscriptionMode,
    SubscriptionSpec, Topic, TopicBatch, TopicConfig, TopicDeleted, TopicDelivery, TopicDeliveryInfo,
    TopicFrame, TopicMessage, TopicMessages,
};
pub use renewals::{InstanceRenewal, MAX_RENEWALS, RenewalResults, Renewals, SessionRenewal};
pub use session::{
    Attached, AttachmentCounts, Claim, Hold, Lost, OnExpire, Progress, Session, SessionBrief, SessionClosed,
    SessionCreate, SessionCreated, SessionRenew, SessionRenewed, SessionState, Wait,
};
pub use size::{ByteSize, InvalidByteSize};
pub use span::{InvalidSpan, Span};
pub use summary::{
    ActivitySample, AttentionItem, AttentionList, FamilyCount, MemberSummary, RejectedDeadlock, Severity,
    StorageUsage, Summary, SummaryFrame, TokenExpiry,
};
pub use txn::{
    Compare, Comparison, Condition, Holding, Operation, OperationResult, Outgoing, Txn, TxnResult, TxnSpec,
    TxnStep,
};
pub use types::cluster_identity::{ClusterIdentity, InvalidClusterIdentity};
pub use types::instant::{Instant, InvalidInstant};
pub use types::key::Key;
pub use types::limit::{Limit, UNLIMITED};
pub use types::session_id::{InvalidSessionId, SessionId};
pub use types::trace::{InvalidTraceParent, TraceParent, trace_state};
pub use types::value::{InvalidValue, OCTET_STREAM, TEXT, Value, is_json};
pub use types::value_encoding::{ValueEncoding, escape_line_separators};
pub use versions::{
    KeyDiff, KeyDifference, KeyVersion, KeyVersions, RolledBack, VersionPolicies, VersionPolicy,
};
