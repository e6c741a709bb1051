//! The response body of `GET /v1/limits`.

use serde::{Deserialize, Serialize};

use crate::Span;

/// The limits that a client can run into. Sizes are in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Limits"))]
#[non_exhaustive]
pub struct ServerLimits {
    /// Maximum size of a key or name.
    pub key_bytes_max: u64,
    /// Maximum size of a value.
    pub value_bytes_max: u64,
    /// Maximum size of metadata, such as a session's `meta`.
    pub metadata_bytes_max: u64,
    /// Maximum size of a request body that is not a raw value.
    pub body_bytes_max: u64,
    /// Maximum number of operations in a transaction.
    pub transaction_operations_max: u64,
    /// Maximum number of keys that one transaction deletes by prefix. A prefix delete outside a transaction has no
    /// limit.
    #[serde(default)]
    pub transaction_deletes_max: u64,
    /// Default number of items in a page of a list.
    pub list_items_default: u64,
    /// Maximum number of items in a page of a list.
    pub list_items_max: u64,
    /// Maximum `wait` of a request.
    pub wait_max: Span,
    /// Minimum TTL of a session.
    pub session_ttl_min: Span,
    /// Default TTL of a session.
    pub session_ttl_default: Span,
    /// Maximum TTL of a session.
    pub session_ttl_max: Span,
    /// Maximum number of keys and claims attached to one session.
    pub holds_per_session_max: u64,
    /// Maximum number of requests with named claims that one session has on one object.
    #[serde(default)]
    pub claims_per_hold_max: u64,
    /// Maximum length of one object's wait queue.
    pub waiters_per_object_max: u64,
    /// Maximum number of concurrently waiting requests per node.
    pub waiting_requests_max: u64,
    /// Maximum number of instances of a service.
    pub instances_per_service_max: u64,
    /// Maximum number of instances returned by one pick.
    pub pick_instances_max: u64,
    /// Maximum number of messages in one send.
    pub send_messages_max: u64,
    /// Maximum number of messages in one receive, and of receipts in one ack.
    pub receive_messages_max: u64,
    /// A receive stops after the message that brings the total size of its values to this limit.
    pub receive_bytes_max: u64,
    /// Maximum number of headers on a queue message. A topic message's headers are limited only by
    /// `metadata_bytes_max`.
    pub message_headers_max: u64,
    /// Maximum number of messages in one publish.
    pub publish_messages_max: u64,
    /// Maximum total size of the messages in one publish.
    pub publish_bytes_max: u64,
    /// Maximum value of a topic's `max_per_key`.
    pub messages_per_key_max: u64,
    /// Maximum number of subscriptions to a topic.
    pub subscriptions_per_topic_max: u64,
    /// Maximum number of unacknowledged deliveries per subscription.
    pub deliveries_in_flight_max: u64,
    /// Maximum number of items in one generation of a barrier queue.
    pub generation_items_max: u64,
    /// Maximum number of item IDs that a barrier queue can wait for.
    pub generation_ids_max: u64,
    /// Maximum number of participants of a barrier.
    pub parties_per_barrier_max: u64,
    /// Maximum count of a latch.
    pub count_per_latch_max: u64,
    /// Maximum number of declared `members` of a barrier or latch.
    pub declared_members_max: u64,
    /// Maximum number of members of a group.
    pub members_per_group_max: u64,
    /// Maximum number of slots that a group's work is divided into.
    pub slots_per_group_max: u64,
    /// Maximum number of locks acquired in one request.
    pub locks_together_max: u64,
    /// Maximum `lock_delay`: the time for which a lock is unavailable after its holder's session expires.
    pub lock_delay_max: Span,
    /// Maximum number of permits of a semaphore.
    pub semaphore_permits_max: u64,
    /// Maximum size of the value that an election's leader publishes.
    pub election_value_bytes_max: u64,
    /// Maximum size of an `Idempotency-Key`.
    pub idempotency_key_bytes_max: u64,
    /// How long the result of a request with an `Idempotency-Key` is retained.
    pub idempotency_retention: Span,
    /// Maximum total size of the retained idempotent results, at about 60 bytes per change. Above it, the oldest are
    /// evicted early.
    #[serde(default)]
    pub idempotency_bytes_max: u64,
    /// Maximum number of open streams per node.
    pub streams_max: u64,
    /// The storage quota for live data.
    pub quota_bytes: u64,
    /// Maximum number of list items and object fields in a JSON body. The `value` of an operation or message counts as
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_items_max: Option<u64>,
    /// Maximum size of the `note` of a service instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_note_bytes_max: Option<u64>,
    /// Maximum size of the keys and values that the gets of one transaction return, before JSON encoding, plus 64 bytes
    /// for each key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_response_bytes_max: Option<u64>,
    /// Maximum number of keys that the ranges of a writing etcd transaction may scan, in addition to one pass over all
    /// keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_scan_keys_max: Option<u64>,
    /// A page of a list ends with the item that takes it past this size, and has a `next_cursor` if there are more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_bytes_max: Option<u64>,
    /// Maximum number of versions that a key keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versions_per_key_max: Option<u64>,
    /// Maximum number of versioned prefixes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versioned_prefixes_max: Option<u64>,
    /// Maximum time for which a deleted key keeps its versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_deleted_max: Option<Span>,
    /// Maximum size of a write's comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment_bytes_max: Option<u64>,
    /// Maximum number of keys with versions under the prefix of one rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_keys_max: Option<u64>,
    /// Maximum total size of the old values of the keys that have changed since a rollback's revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_bytes_max: Option<u64>,
    /// Maximum count and burst of a rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_tokens_max: Option<u64>,
    /// Maximum size of the message that a schedule sends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule_value_bytes_max: Option<u64>,
}
