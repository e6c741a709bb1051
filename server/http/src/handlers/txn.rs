//! Handler for `/v1/txn`, which runs a transaction of the form `{"if":[..],"then":[..],"else":[..]}`.

mod body;
mod parts;

use std::collections::HashSet;

use bytes::Bytes;
use coracle_api::ErrorCode::{
    DuplicateKey, NotHolder, NotLeader, OutOfRange, QueueFull, QueueKindMismatch, ReceiptStale,
    SessionExpired, SubscriptionNotFound, TopicFull,
};
use coracle_app::auth::audit::deleted_ranges;
use coracle_app::error::rejection;
use coracle_app::request::objects::aside;
use coracle_app::resources::txn as app;
use coracle_store::command::Transaction;
use coracle_store::{Operation, limits};
use http::HeaderMap;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::endpoint::operation::SchemaOf;
use crate::handlers::prelude::*;
use crate::request::body::{BodyKind, Payload};
use crate::response::respond::WARNING;
use crate::response::values;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/txn", run, Authenticated)
            .summary("Change several keys atomically if all comparisons succeed.")
            .description(
                "A failed comparison is not an error: `succeeded` is false, and the `else` operations are \
                 applied.",
            )
            .with_values()
            .required_body(r#"{"then":[{"op":"get","key":"a"}]}"#)
            .warning()
            .problems(&[
                QueueKindMismatch,
                SubscriptionNotFound,
                DuplicateKey,
                SessionExpired,
                NotHolder,
                NotLeader,
                OutOfRange,
                QueueFull,
                ReceiptStale,
                TopicFull,
            ]),
    ]
}

/// A transaction within the limits, and a warning about how it is written.
pub struct TxnBody(api::TxnSpec, Option<String>);

impl Payload for TxnBody {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = OptionalJson::<api::TxnSpec>::SCHEMA;

    fn parse(bytes: &Bytes, headers: &HeaderMap, call: &Context) -> HandlerResult<Self> {
        let txn: api::TxnSpec = match OptionalJson::parse(bytes, headers, call) {
            Err(error) if error.0.error_code() == ErrorCode::TooLarge => {
                let lists: Lists = serde_json::from_slice(bytes).unwrap_or_default();
                check_lengths(lists.compares.len(), lists.then.len() + lists.otherwise.len())?;
                return Err(error);
            }
            txn => txn?.required(call.endpoint.operation.example_body)?,
        };
        check_lengths(txn.compares.len(), txn.then.len() + txn.otherwise.len())?;
        Ok(Self(txn, api::Txn::warning(bytes)))
    }
}

async fn run(
    QueryParams(comment): QueryParams<Comment>,
    Write(call, mut caller, TxnBody(txn, warning)): Write<TxnBody>,
) -> ApiResult<api::TxnResult> {
    let words_of = |branch: &[api::TxnStep]| branch.iter().map(|it| it.operation.word()).collect::<Vec<_>>();
    let words = words_of(&txn.then);
    let other_words = words_of(&txn.otherwise);

    check_unique_keys(&txn.then)?;
    check_unique_keys(&txn.otherwise)?;
    let conditions = txn.compares.into_iter().map(|it| parts::condition(&call.state, it));
    let transaction = Transaction {
        conditions: conditions.collect::<HandlerResult<_>>()?,
        then: parts::operations(&call.state, txn.then)?,
        otherwise: parts::operations(&call.state, txn.otherwise)?,
    };
    comment.add_to(&mut caller);

    let Transaction { then, otherwise, .. } = &transaction;
    let audit = call.start_audit(Audit::InFile, || range_deletes(then.iter().chain(otherwise)));
    let audit = audit.map(|audit| (audit, range_deletes(then), range_deletes(otherwise)));
    let done = app::run(&call.state, caller, transaction).await;
    if let Some((mut audit, then, otherwise)) = audit {
        if let Ok(done) = &done {
            audit.detail = if done.outcome.succeeded { then } else { otherwise };
        }
        audit.finish(done.as_ref().map(|it| it.revision).map_err(|error| error.code));
    }

    let done = done?;
    let bytes = body::value_bytes(&done.outcome);
    // The transaction has been applied, so its response is sent even without room.
    let _ = call.state.await_room(bytes).await;
    let is_large = bytes > limits::VALUE_BYTES;
    let respond = move || body::done(&done, if done.outcome.succeeded { &words } else { &other_words });
    let response = if is_large { Box::pin(aside(values::bind(respond))).await } else { respond() };
    Ok(response.header(WARNING, warning))
}

/// Describes the range deletes for the audit log. All other operations of a transaction are ordinary writes.
fn range_deletes<'a>(operations: impl IntoIterator<Item = &'a Operation>) -> String {
    deleted_ranges(operations.into_iter().filter_map(|operation| match operation {
        Operation::DeleteRange(range) => Some((&range.start, range.end.as_ref())),
        _ => None,
    }))
}

/// The lists of a transaction that is too large to parse. Their items take no memory.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Lists {
    #[serde(rename = "if")]
    compares: Vec<IgnoredAny>,
    then: Vec<IgnoredAny>,
    #[serde(rename = "else")]
    otherwise: Vec<IgnoredAny>,
}

fn check_lengths(compares: usize, operations: usize) -> HandlerResult<()> {
    let max = limits::OPERATIONS;
    for (what, actual) in [("compares", compares), ("operations", operations)] {
        if actual > max {
            let detail = format!("too many {what} max={max} actual={actual}");
            let problem = Problem::from_code(ErrorCode::TooManyOps, detail);
            return Err(problem.with("max", max).with("actual", actual).into());
        }
    }
    Ok(())
}

/// Rejects a branch that changes a key twice, because it would be unclear which change wins.
fn check_unique_keys(steps: &[api::TxnStep]) -> HandlerResult<()> {
    let mut seen = HashSet::new();
    for step in steps {
        let key = match &step.operation {
            api::Operation::Put { key, .. } | api::Operation::Delete { key } => key,
            // Recipe operations on the same object are applied in order, so they may repeat.
            api::Operation::Get { .. }
            | api::Operation::DeletePrefix { .. }
            | api::Operation::Release { .. }
            | api::Operation::Add { .. }
            | api::Operation::Send { .. }
            | api::Operation::Publish { .. }
            | api::Operation::WithHeaders { .. }
            | api::Operation::AckSubscription { .. }
            | api::Operation::Ack { .. } => continue,
        };
        if !seen.insert(key.as_bytes()) {
            let key_text = rejection::name_text(key.as_bytes());
            let detail = format!("a branch changes a key twice key={key_text:?}");
            return Err(Problem::from_code(ErrorCode::DuplicateKey, detail).with("key", key_text).into());
        }
    }
    Ok(())
}
