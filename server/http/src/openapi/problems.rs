//! Documents error responses, and the fields that particular codes add to a problem.

use coracle_api::{Blocker, ErrorCode, Instant, InvalidField, PROBLEM_JSON, WaitsFor};
use schemars::SchemaGenerator;
use serde_json::{Map, Value, json};

use super::headers;
use super::schemas::{Schemas, reference};
use crate::endpoint::Endpoint;
use crate::endpoint::permission::Permission;
use crate::request::body::BodyKind;
use crate::response::problem::retry_after;

/// Returns every error code that an endpoint can return, in the order of `ErrorCode::ALL`.
pub fn of_endpoint(Endpoint { method, permission, operation, .. }: &Endpoint) -> Vec<ErrorCode> {
    let has = |code| operation.problems.contains(&code);
    let is_implied = |code| match code {
        ErrorCode::InvalidArgument
        | ErrorCode::UnknownParameter
        | ErrorCode::HostNotAllowed
        | ErrorCode::Internal
        | ErrorCode::NoLeader
        | ErrorCode::NotReady
        | ErrorCode::Overloaded
        | ErrorCode::ShuttingDown
        | ErrorCode::CommitTimeout => true,
        ErrorCode::CrossOriginDenied => !method.is_safe(),
        ErrorCode::Unauthenticated
        | ErrorCode::PermissionDenied
        | ErrorCode::RateLimited
        | ErrorCode::LimitReached => *permission != Permission::Public,
        ErrorCode::TooLarge | ErrorCode::UnsupportedMediaType => operation.body != BodyKind::Ignored,
        ErrorCode::TooManyStreams => operation.stream.is_some(),
        // A restore can also invalidate a session, a revision or a fencing token.
        ErrorCode::EpochChanged => {
            has(ErrorCode::SessionExpired) || has(ErrorCode::Compacted) || has(ErrorCode::FenceStale)
        }
        _ => false,
    };
    ErrorCode::ALL.iter().copied().filter(|code| has(*code) || is_implied(*code)).collect()
}

/// Builds the error response for codes that share one status.
pub fn response(codes: &[ErrorCode]) -> Value {
    let meanings: Vec<_> = codes.iter().map(|code| format!("`{code}`: {}.", code.title())).collect();
    let mut names = headers::EVERY_RESPONSE.to_vec();
    if codes.iter().any(|code| retry_after(*code).is_some()) {
        names.push("Retry-After");
    }
    json!({
        "description": meanings.join(" "),
        "headers": headers::references(&names),
        "content": { PROBLEM_JSON: { "schema": reference("Problem"), "x-problem-codes": codes } },
    })
}

/// Returns the schemas of the fields that only some problems have.
#[rustfmt::skip]
pub fn additional_fields(schemas: &mut Schemas) -> Map<String, Value> {
    let blockers = schemas.response(SchemaGenerator::subschema_for::<Vec<Blocker>>);
    let cycle = schemas.response(SchemaGenerator::subschema_for::<Vec<WaitsFor>>);
    let errors = schemas.response(SchemaGenerator::subschema_for::<Vec<InvalidField>>);
    let instant = schemas.response(SchemaGenerator::subschema_for::<Instant>);
    let number = json!({ "type": "integer" });
    let number_or_null = json!({ "type": ["integer", "null"] });
    let text = json!({ "type": "string" });
    let texts = json!({ "type": "array", "items": text });
    let text_or_number = json!({ "anyOf": [text, number] });
    let text_or_texts = json!({ "anyOf": [text, texts] });

    let fields = [
        ("actual", &number, "`too_large`, `too_many_ops`: the size or count in the request."),
        ("blockers", &blockers, "`lock_held`, `permits_exhausted`, `not_elected`: the holders and earlier waiters."),
        ("closed_until", &instant, "`lock_held`: `min_hold` or `lock_delay` keeps the lock unavailable until this time."),
        ("compact_revision", &number, "`compacted`, `cursor_expired`: the oldest revision that can still be read."),
        ("count", &number, "`latch_closed`: the latch's initial count."),
        ("current_revision", &number_or_null, "`revision_mismatch`: the revision of the object's last change."),
        ("current_token", &number_or_null, "`fence_stale`: the current fencing token, if there is one."),
        ("cycle", &cycle, "`would_deadlock`: the sessions that would wait for each other."),
        ("done_revision", &number, "`reply_forgotten`: the revision at which the request was applied."),
        ("ended", &text, "`instance_not_found`: how the registration ended, such as `drained` or `deregistered`."),
        ("epoch", &number, "`epoch_changed`: the cluster's current epoch."),
        ("errors", &errors, "`invalid_argument`: the invalid arguments."),
        ("forgotten_until", &instant, "`idempotency_key_expired`: keys generated up to this time are rejected."),
        ("generation", &number, "`barrier_broken`: the generation that broke. `instance_replaced`: that of the current registration."),
        ("known", &texts, "`unknown_parameter`: the parameters that the endpoint accepts."),
        ("last", &number_or_null, "`not_caught_up`: the index of the leader's last log entry."),
        ("last_seq", &number, "`seq_mismatch`: the topic's last sequence number."),
        ("left", &number, "`latch_closed`: the remaining count."),
        ("length", &number, "`queue_full`: the number of messages in the queue."),
        ("limit", &text_or_number, "The name of the limit that was reached. `limit_mismatch`: the semaphore's limit."),
        ("lock", &text, "`lock_held`: the lock's name."),
        ("made", &instant, "`idempotency_key_expired`: the time in the idempotency key."),
        ("matched", &number_or_null, "`not_caught_up`: the index of the last log entry that the member has."),
        ("max", &number_or_null, "The value of the limit that was reached. `out_of_range`: the upper bound."),
        ("min", &number_or_null, "`out_of_range`: the lower bound."),
        ("missing", &text_or_texts, "`permission_denied`: the missing permission. `barrier_waiting`, `latch_closed`: the members that have not arrived."),
        ("name", &text, "`unknown_parameter`: the parameter's name."),
        ("parties", &number, "`barrier_waiting`: the number of parties that the barrier needs."),
        ("position", &number, "The claim's position in the wait queue when its wait timed out."),
        ("quota", &number, "`quota_exceeded`: the storage quota in bytes."),
        ("reason", &text, "`barrier_broken`: why the generation broke. `no_leader`: `denied_locally` if the node's own state denies the request."),
        ("retry_after", &number, "`rate_limited`: the seconds to wait, as in the header `Retry-After`."),
        ("role", &text, "`rate_limited`: the role whose write rate was exceeded."),
        ("used", &number, "`quota_exceeded`: the bytes in use."),
        ("value", &number, "`out_of_range`, `revision_mismatch`: the counter's value."),
        ("waiting", &number, "The number of other waiters, or of the parties at a barrier."),
    ];

    let described = |(name, schema, description): (&str, &Value, &str)| {
        let mut schema = schema.clone();
        schema["description"] = description.into();
        (name.to_owned(), schema)
    };
    fields.into_iter().map(described).collect()
}
