//! Types shared by queues and topic subscriptions: receipts, acknowledgement results and the overflow policy.

use serde::{Deserialize, Serialize};

use crate::Span;

/// A list of receipts: the body of `ack`, `nack` and `renew`, and the response of `receipts`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Receipts {
    /// The receipts of the deliveries.
    pub receipts: Vec<String>,
}

/// Response of `ack`, `nack` and `renew`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SettledMany"))]
#[non_exhaustive]
pub struct ReceiptResults {
    /// One result per receipt, in request order.
    pub items: Vec<ReceiptResult>,
    /// Only for `renew`: the requested or default visibility timeout. It does not apply to an item without `valid_for`,
    /// which ends only with its session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub visibility: Option<Span>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// The result of `ack`, `nack` or `renew` for one receipt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Settled"))]
#[doc(alias = "ack result")]
#[non_exhaustive]
pub struct ReceiptResult {
    /// The receipt from the request.
    pub receipt: String,
    /// False if nothing was done because the receipt is stale: the delivery was already acknowledged or rejected, or
    /// the message was redelivered.
    pub ok: bool,
    /// Only for `renew`: time until the visibility timeout ends, counted from when the response was built. Absent if
    /// the delivery has none. A delivery with a session ends with the session or after `valid_for`, whichever is first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
}

impl ReceiptResult {
    #[must_use]
    pub fn new(receipt: String, ok: bool) -> Self {
        Self { receipt, ok, valid_for: None }
    }
}

/// What a full queue or topic does with a new message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Overflow {
    /// Reject the new message.
    #[default]
    Reject,
    /// Drop the oldest messages to make space. A queue moves its oldest ready message of the lowest priority to the
    /// dead-letter queue.
    DropOldest,
}
