//! Keeps the superseded types for deliveries and their acknowledgements.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::recipes::delivery::{receipt_result_fields, receipt_results_fields};
use crate::recipes::topic::subscription::topic_batch_fields;
use crate::{Gap, SessionId, Span, TopicDelivery};

// What these names in the shared fields mean in a frozen struct.
type ReceiptResult = Settled;
type TopicDeliveryInfo = TopicDelivery;

receipt_result_fields!({
    /// Superseded by `ReceiptResult`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct Settled
});
same_schema!(Settled, crate::ReceiptResult);

receipt_results_fields!({
    /// Superseded by `ReceiptResults`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct SettledMany
});
same_schema!(SettledMany, crate::ReceiptResults);

topic_batch_fields!({
    /// Superseded by `TopicBatch`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    pub struct TopicReceived
});
same_schema!(TopicReceived, crate::TopicBatch);
