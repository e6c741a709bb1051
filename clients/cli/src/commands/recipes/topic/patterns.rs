//! Finds the subscriptions that consume a topic through a pattern. The API lists them only under that pattern.

use coracle_client::api::{ErrorCode, SubscriptionInfo};
use coracle_client::{Coracle, Error};

/// Returns the subscriptions of the patterns that match `topic`, and warns if some patterns may not be listed.
///
/// A pattern that matches `a.b` has its first wildcard at the start or after `a.`, so the cost does not depend on the
/// number of topics.
pub async fn subscriptions(client: &Coracle, topic: &str) -> Result<Vec<SubscriptionInfo>, Error> {
    let mut found = Vec::new();
    if topic.split('.').any(|part| matches!(part, "*" | ">")) {
        return Ok(found);
    }

    let mut denied = Vec::new();
    let stems = std::iter::once("").chain(topic.match_indices('.').map(|(at, _)| &topic[..=at]));
    let prefixes: Vec<_> = stems.flat_map(|stem| [format!("{stem}*"), format!("{stem}>")]).collect();
    for prefix in prefixes {
        match with_prefix(client, &prefix, topic).await {
            Ok(more) => found.extend(more),
            Err(error) if is_denied(&error) => denied.push(prefix),
            Err(error) => return Err(error),
        }
    }

    if !denied.is_empty() {
        report!("coracle: patterns that you may not list can also consume this topic prefixes={denied:?}");
    }
    Ok(found)
}

async fn with_prefix(client: &Coracle, prefix: &str, topic: &str) -> Result<Vec<SubscriptionInfo>, Error> {
    let mut found = Vec::new();
    for pattern in client.topics().query().prefix(prefix).all().await? {
        if pattern.name != topic && covers(&pattern.name, topic) {
            found.extend(client.topic(pattern.name).list_subscriptions().await?);
        }
    }
    Ok(found)
}

fn is_denied(error: &Error) -> bool {
    matches!(error.error_code(), Some(ErrorCode::PermissionDenied | ErrorCode::Unauthenticated))
}

fn covers(pattern: &str, topic: &str) -> bool {
    let mut parts = topic.split('.');
    for wanted in pattern.split('.') {
        match parts.next() {
            Some(_) if wanted == ">" => return true,
            Some(part) if wanted == "*" || wanted == part => {}
            _ => return false,
        }
    }
    parts.next().is_none()
}
