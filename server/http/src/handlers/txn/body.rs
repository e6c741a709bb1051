//! Serializes the results of a transaction.

use coracle_api::TxnResult;
use coracle_app::AppReply;
use coracle_app::request::body_budget::Packer;
use coracle_app::resources::txn::recipe_outcome;
use coracle_recipes::{self as recipes, counter, queue, topic};
use coracle_store::Outcome;
use coracle_store::command::reply::TransactionOutcome;

use crate::handlers::versions::body::entry_field;
use crate::response::json;
use crate::response::reply::Reply;

/// Builds the response. `words` holds the `op` name for each result.
pub fn done(done: &AppReply<TransactionOutcome>, words: &[&str]) -> Reply<TxnResult> {
    let AppReply { revision, replayed, outcome: TransactionOutcome { succeeded, results } } = done;
    let mut body = Packer::with_capacity(128 + value_bytes(&done.outcome));
    let out = body.buffer();
    out.extend_from_slice(b"{\"succeeded\":");
    out.extend_from_slice(if *succeeded { b"true" } else { b"false" });
    json::number_field(out, "revision", revision.0);
    json::field(out, "results");
    out.push(b'[');
    for (i, (result, word)) in results.iter().zip(words).enumerate() {
        let out = body.buffer();
        if i > 0 {
            out.push(b',');
        }
        write_result(out, word, result);
    }
    body.buffer().extend_from_slice(b"]}");
    Reply::hand_packed(*revision, body.finish()).replayed(*replayed)
}

/// Bytes of the values that the gets returned.
pub fn value_bytes(outcome: &TransactionOutcome) -> usize {
    let bytes = |result: &Outcome| match result {
        Outcome::Got(_, Some(record)) => record.value.len(),
        _ => 0,
    };
    outcome.results.iter().map(bytes).sum()
}

fn write_result(out: &mut Vec<u8>, word: &str, result: &Outcome) {
    out.extend_from_slice(b"{\"op\":\"");
    out.extend_from_slice(word.as_bytes());
    out.push(b'"');
    match result {
        Outcome::Got(key, record) => entry_field(out, "entry", key, record.as_ref(), true),
        Outcome::Put(put) => json::number_field(out, "version", put.version),
        Outcome::Deleted(deleted) => json::number_field(out, "deleted", deleted.deleted),
        Outcome::Program(_) => {
            if let Some(outcome) = recipe_outcome(result) {
                write_recipe_result(out, &outcome);
            }
        }
        Outcome::None
        | Outcome::Session(_)
        | Outcome::Closed(_)
        | Outcome::Transaction(_)
        | Outcome::Expired(_)
        | Outcome::Etcd(_)
        | Outcome::Versions(_)
        | Outcome::Compacted(_) => {}
    }
    out.push(b'}');
}

/// Appends the fields of a recipe operation's result. Operations not listed here report only their `op`.
fn write_recipe_result(out: &mut Vec<u8>, outcome: &recipes::Outcome) {
    match outcome {
        recipes::Outcome::Counter(counter::Outcome::Value { value, previous }) => {
            json::field(out, "value");
            json::to_json(out, value);
            json::field(out, "previous");
            json::to_json(out, previous);
        }
        recipes::Outcome::Queue(queue::Outcome::Sent(sent)) => {
            if let Some(sent) = sent.first() {
                json::field(out, "id");
                json::string(out, &sent.id.to_string());
            }
        }
        recipes::Outcome::Topic(topic::Outcome::Published { last, .. }) => {
            json::number_field(out, "seq", *last);
        }
        _ => {}
    }
}
