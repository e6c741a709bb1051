//! Handler for `/v1/txn`, which runs a transaction of the form `{"if":[..],"then":[..],"else":[..]}`.

mod body;
mod parts;

use std::collections::HashSet;

use coracle_api::{self as api, CodeV2 as Code, Problem};
use coracle_app::auth::audit::{Audit, deleted_ranges};
use coracle_app::error::rejection;
use coracle_app::request::objects::aside;
use coracle_app::resources::txn as app;
use coracle_store::auth::{NameSet, Verb};
use coracle_store::command::Transaction;
use coracle_store::{FeatureLevel, Operation, limits};
use http::HeaderValue;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::request::call::HttpCall;
use crate::request::json;
use crate::response::problem::{HandlerResult, HttpError};
use crate::response::respond::WARNING;
use crate::response::values;

/// `POST /v1/txn`
pub async fn run(mut call: HttpCall) -> HandlerResult {
    let bytes = call.json_bytes().await?;
    let txn: api::Txn = match json::parse_required(&bytes, r#"{"then":[{"op":"get","key":"a"}]}"#) {
        Err(error) if error.0.code_v2() == Code::TooLarge => {
            let lists: Lists = serde_json::from_slice(&bytes).unwrap_or_default();
            check_lengths(lists.compares.len(), lists.then.len() + lists.otherwise.len())?;
            return Err(error);
        }
        txn => txn?,
    };
    check_lengths(txn.compares.len(), txn.then.len() + txn.otherwise.len())?;
    let warning = api::Txn::warning(&bytes).and_then(|text| HeaderValue::try_from(text).ok());
    let words = |branch: &[api::Operation]| branch.iter().map(api::Operation::word).collect::<Vec<_>>();
    let (words, other_words) = (words(&txn.then), words(&txn.otherwise));
    check_unique_keys(&txn.then)?;
    check_unique_keys(&txn.otherwise)?;
    if txn.then.iter().chain(&txn.otherwise).any(|it| matches!(it, api::Operation::AckSubscription { .. })) {
        call.state.require_level(FeatureLevel::EPOCHS, call.deadline).await?;
    }
    let transaction = Transaction {
        conditions: txn
            .compares
            .into_iter()
            .map(|it| parts::condition(&call.state, it))
            .collect::<HandlerResult<_>>()?,
        then: parts::operations(&call.state, txn.then)?,
        otherwise: parts::operations(&call.state, txn.otherwise)?,
    };
    let caller = call.commented_caller(&bytes).await?;
    if app::is_oversized(&call.state, &caller, &transaction).await? {
        // The error reveals something about the size of the values.
        for key in app::gets(&transaction) {
            call.require(|| Verb::Read.on(NameSet::One(key.clone()))).await?;
        }
        return Err(app::response_too_large().into());
    }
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
    let is_large = body::value_bytes(&done.outcome) > limits::VALUE_BYTES;
    let respond = move || body::done(&done, if done.outcome.succeeded { &words } else { &other_words });
    let mut response = if is_large { Box::pin(aside(values::bind(respond))).await } else { respond() };
    if let Some(warning) = warning {
        response.headers_mut().insert(WARNING, warning);
    }
    Ok(response)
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
    if compares > limits::OPERATIONS {
        return Err(too_many("compares", compares));
    }
    if operations > limits::OPERATIONS {
        return Err(too_many("operations", operations));
    }
    Ok(())
}

fn too_many(what: &str, actual: usize) -> HttpError {
    let detail = format!("too many {what} max={} actual={actual}", limits::OPERATIONS);
    Problem::new_v2(Code::TooManyOps, detail).with("max", limits::OPERATIONS).with("actual", actual).into()
}

/// Rejects a branch that changes a key twice, because it would be unclear which change wins.
fn check_unique_keys(operations: &[api::Operation]) -> HandlerResult<()> {
    let mut seen = HashSet::new();
    for operation in operations {
        let key = match operation {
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
            let problem =
                Problem::new_v2(Code::DuplicateKey, format!("a branch changes a key twice key={key_text:?}"));
            return Err(problem.with("key", key_text).into());
        }
    }
    Ok(())
}
