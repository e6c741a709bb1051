//! Converts between the driver protocol's JSON and the client's types.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use coracle_client::Error;
use coracle_client::api::{Entry, ErrorCode, Key, Status, Value};
use serde::Deserialize;
use serde_json::{Value as Json, json};

/// One command, with the fields of all operations.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Command {
    pub id: u64,
    pub op: String,
    pub target: u64,
    pub key: String,
    pub prefix: String,
    pub name: String,
    pub kind: String,
    pub value: String,
    pub content_type: String,
    pub headers: BTreeMap<String, String>,
    pub priority: Option<u8>,
    pub idempotency_key: Option<String>,
    pub combine_sends: Option<bool>,
    pub if_match: Option<u64>,
    pub fence: Option<u64>,
    pub traceparent: Option<String>,
    pub session: Option<u64>,
    pub ttl_ms: Option<u64>,
    pub wait_ms: u64,
    pub within: Option<u64>,
    pub deadline_ms: Option<u64>,
    pub time_limit_ms: Option<u64>,
    pub count: usize,
    pub queue: Option<String>,
    pub topic: String,
    pub subscription: String,
    pub concurrency: usize,
    pub visibility_ms: Option<u64>,
    pub job: Option<u64>,
    pub error: Option<String>,
    pub service: String,
    pub instance: String,
    pub stand_by: bool,
    pub port: u16,
    pub status: Status,
    pub weight: u16,
    pub note: String,
    pub check_ms: Option<u64>,
    pub result: String,
    pub heartbeat_ms: Option<u64>,
    pub after: Option<u64>,
}

impl Command {
    pub fn value(&self) -> anyhow::Result<Value> {
        Ok(Value::new(BASE64_STANDARD.decode(&self.value)?, &*self.content_type))
    }

    /// Emits an event of this command.
    pub fn emit(&self, event: &str, mut fields: Json) {
        fields["id"] = self.id.into();
        fields["event"] = event.into();
        emit(&fields);
    }
}

pub fn emit(line: &Json) {
    println!("{line}");
}

/// Adds `value` and `content_type` to an object, if there is a value.
pub fn with_value(mut fields: Json, value: Option<&Value>) -> Json {
    if let Some(value) = value {
        fields["value"] = BASE64_STANDARD.encode(&value.bytes).into();
        fields["content_type"] = value.content_type.as_str().into();
    }
    fields
}

pub fn key_json(key: &Key) -> Json {
    String::from_utf8_lossy(key.as_bytes()).into()
}

pub fn entry_json(entry: &Entry) -> Json {
    with_value(json!({ "key": key_json(&entry.key) }), entry.value.as_ref())
}

pub fn error_json(error: &anyhow::Error) -> Json {
    if error.is::<tokio::time::error::Elapsed>() {
        return json!({ "kind": "cancelled", "message": error.to_string() });
    }
    let Some(error) = error.downcast_ref::<Error>() else {
        return json!({ "kind": "other", "message": format!("{error:?}") });
    };
    // This client reports a claim that did not wait with the server's error code.
    let is_taken = matches!(
        error.error_code(),
        Some(ErrorCode::LockHeld | ErrorCode::PermitsExhausted | ErrorCode::NotElected)
    );
    let kind = match error {
        Error::Problem(_) if !is_taken => "problem",
        Error::Problem(_) | Error::NotAcquired { .. } => "not_acquired",
        Error::Unreachable { .. } => "unreachable",
        Error::ClaimLost { .. } => "claim_lost",
        Error::SessionLost(_) => "session_lost",
        Error::Invalid(_) => "invalid",
        Error::Tls(_) => "tls",
        Error::Protocol(_) => "protocol",
        Error::Closed { .. } => "closed",
        _ => "other",
    };
    let mut fields =
        json!({ "kind": kind, "effect": error.effect(), "message": format!("{error} {error:?}") });
    if let Some(problem) = error.problem() {
        fields["code"] = problem.code_name().into();
        fields["members"] = json!(problem.extra);
    }
    fields
}
