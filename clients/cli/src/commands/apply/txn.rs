//! Writes the roles, users and tokens of `apply` atomically, so that no request sees a mix of the old and the new file.

use coracle_client::api::ErrorCode;
use coracle_client::api::auth::{AuthTxn, AuthTxnResult};
use coracle_client::{Coracle, Error};

use super::file::{Entry, Section};
use crate::support::exit::Failure;
use crate::support::output::json_name;

/// Returns `None` if the cluster cannot take the transaction, so that the objects must be written one at a time.
pub async fn commit(client: &Coracle, txn: &AuthTxn) -> Result<Option<AuthTxnResult>, Error> {
    let error = match client.auth().txn(txn).await {
        Ok(result) => return Ok(Some(result)),
        Err(error) => error,
    };
    if let Some(obstacle) = obstacle(&error) {
        if txn.roles.len() + txn.users.len() + txn.tokens.len() > 1 {
            report!(
                "coracle: warning: {obstacle}, so roles, users and tokens are written one at a time; a request in between can be denied or allowed against both the old and the new file"
            );
        }
        return Ok(None);
    }
    Err(error)
}

/// Reports at which entry a rejected transaction has stopped the command.
pub fn stopped(error: Error, entries: &[Entry]) -> Failure {
    let message = "roles, users and tokens change only together; the other objects were applied";
    match entries.iter().find(|entry| is_about(&error, entry)) {
        Some(entry) => report!("coracle: {}", entry.locate(&format!("stopped here: {message}"))),
        None => report!("coracle: stopped: {message}"),
    }
    error.into()
}

pub fn has_changed(result: &AuthTxnResult, entry: &Entry) -> bool {
    match entry.section {
        Section::Roles => result.roles.iter().any(|it| it.name == entry.name),
        Section::Users => result.users.iter().any(|it| it.name == entry.name),
        _ => result.tokens.iter().any(|it| it.name == entry.name),
    }
}

/// Why the request was rejected as a whole, although each of its objects may be accepted.
fn obstacle(error: &Error) -> Option<&'static str> {
    let Error::Problem(problem) = error else { return None };
    let limit = problem.extra.get("limit").and_then(|it| it.as_str());
    match (problem.error_code(), limit) {
        (ErrorCode::TooLarge, Some("body_bytes" | "body_items")) => {
            Some("the changes do not fit into one request")
        }
        _ => None,
    }
}

fn is_about(error: &Error, entry: &Entry) -> bool {
    let object = format!("{}.{}: ", json_name(entry.section), entry.name);
    matches!(error, Error::Problem(problem) if problem.detail.starts_with(&object))
}
