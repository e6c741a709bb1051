//! Parses what queues and topics have in common: the body of a send, and the session whose receipts are read.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use coracle_api::TraceParent;
use coracle_app::auth::AuthRequirement;
use coracle_store::Trace;
use coracle_store::auth::SessionAccess;
use http::HeaderMap;

use crate::handlers::prelude::*;
use crate::request::body::{BodyKind, Payload, is_batch};

/// Prefix of the HTTP headers that carry a message's headers.
pub const META: &str = "coracle-meta-";

pub const ACK: Param =
    param().description("Acknowledge the messages on delivery, for at-most-once processing.");
pub const COUNT: Param =
    param().description("With `false`, this delivery does not count toward `max_deliveries`.");
pub const DETACH: Param = param().requires("session=7587d8aa00000001").description(
    "Use `session` only for the wait, so that deliveries outlast it and end by their visibility timeout. Those of a \
     `single_active` queue or exclusive subscription are still attached, and the response then has `session`.",
);

/// Rejects `detach` without `session`.
pub fn check_detach(detach: bool, lifetime: &Lifetime) -> HandlerResult<()> {
    if detach && !matches!(lifetime.attach, coracle_store::Attach::Session(_)) {
        return Err(bad_query("detach", "requires session"));
    }
    Ok(())
}

/// The body of a send: one message with its headers, or a batch `B` with `batch=true`.
pub enum Messages<B> {
    One(RawValue, BTreeMap<String, String>),
    Batch(B),
}

/// A batch, with its recipe's rules for the headers of a single message.
pub trait Batch: Send {
    /// Whether a retry must repeat the headers.
    const FINGERPRINTS_HEADERS: bool;

    /// Collects the `Coracle-Meta-*` headers, with that prefix removed.
    fn message_headers(headers: &HeaderMap) -> HandlerResult<BTreeMap<String, String>>;
}

impl<B: Batch> Payload for Messages<B>
where
    JsonPayload<B>: Payload,
{
    const KIND: BodyKind = BodyKind::ValueOrBatch;

    fn parse(bytes: &Bytes, headers: &HeaderMap, call: &Context) -> HandlerResult<Self> {
        if is_batch(&call.query) {
            return Ok(Self::Batch(JsonPayload::parse(bytes, headers, call)?.0));
        }
        Ok(Self::One(RawValue::parse(bytes, headers, call)?, B::message_headers(headers)?))
    }

    fn fingerprinted<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        let mut bytes = Cow::from(bytes);
        if let Self::One(_, headers) = self
            && B::FINGERPRINTS_HEADERS
        {
            for (name, value) in headers {
                bytes.to_mut().extend(format!("\n{name}: {value}").into_bytes());
            }
        }
        bytes
    }
}

pub fn is_single(input: &Input<'_>) -> bool {
    !is_batch(input.query)
}

params! { struct ReceiverParams {
    /// The session that received the messages.
    session: SessionId,
    freshness: Freshness,
}}

impl ReceiverParams {
    /// Waits until this node can read `what`, and checks that the caller may use the session.
    pub async fn authorize(self, call: &Context, what: &Selection) -> HandlerResult<SessionId> {
        call.await_freshness(what, self.freshness).await?;
        call.auth
            .authorize(&call.state, AuthRequirement::Session(self.session, SessionAccess::Claim))
            .await?;
        Ok(self.session)
    }
}

/// Returns the trace context in a message's header `traceparent`. An invalid one is ignored, as W3C Trace Context requires.
pub fn own_trace(headers: &BTreeMap<String, String>) -> Option<Trace> {
    let parent: TraceParent = headers.get("traceparent")?.parse().ok()?;
    Some(Trace(parent.to_bytes()))
}
