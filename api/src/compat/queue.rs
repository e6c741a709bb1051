//! Keeps the superseded types of `coracle_api::queue`.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::queue::flow::queue_spec_fields;
use crate::queue::received_batch_fields;
use crate::queue::status::{consumer_info_fields, queue_info_fields};
use crate::queue::{Barrier, Draining, Filling, Message, QueueBackoff, QueueKind, QueueSpec};
#[doc(hidden)]
pub use crate::queue::{
    ConsumerInfo as ConsumerV2, MessageInfo as MessageV2, QueueInfo as QueueV2, QueueSpec as QueueConfigV2,
    ReceivedBatch as ReceivedV2, RedriveResult as CountV2,
};
use crate::{Instant, Overflow, SessionId, Settled, Span};

// What these names in the shared fields mean in a frozen struct.
type ConsumerInfo = Consumer;
type MessageInfo = Message;
type ReceiptResult = Settled;

queue_spec_fields!({
    /// Superseded by `QueueSpec`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    pub struct QueueConfig
});
same_schema!(QueueConfig, crate::queue::QueueSpec);

queue_info_fields!({
    /// Superseded by `QueueInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Queue
});
same_schema!(Queue, crate::queue::QueueInfo);

consumer_info_fields!({
    /// Superseded by `ConsumerInfo`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Consumer
});
same_schema!(Consumer, crate::queue::ConsumerInfo);

received_batch_fields!({
    /// Superseded by `ReceivedBatch`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Received
});
same_schema!(Received, crate::queue::ReceivedBatch);

queue_spec_fields!(widen QueueConfig => QueueSpec);
