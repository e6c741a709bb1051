//! Handlers for `/v1/topics`: inspect and delete topics, and set their retention. Messages and subscriptions are in
//! submodules.

mod body;
pub mod messages;
pub mod publish;
mod receipts;
pub mod receive;
mod stream;
pub mod subscriptions;

use coracle_api as api;
use coracle_app::topic::{self as app, TOPICS};
use coracle_recipes::topic::{Overflow, PER_KEY, Retention, Shown, bounds};
use coracle_store::Millis;
use http::StatusCode;

use crate::ask::call::Call;
use crate::forms::objects::{NAME, Objects};
use crate::say::problem::{Answer, bad_body};
use crate::say::respond;

pub use receipts::receipt;

static OBJECTS: Objects<Shown, api::Topic> = Objects { family: &TOPICS, say: body::topic, sessions: None };

/// `GET /v1/topics`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/topics/{t}`
pub async fn show(call: Call) -> Answer {
    OBJECTS.one(call, app::not_found).await
}

/// `PUT /v1/topics/{t}`
pub async fn configure(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (config, bytes) = call
        .settings::<api::TopicConfig>(|view| bounds(view, &name).is_some_and(|it| it != Retention::default()))
        .await?;
    let before = if call.merges(&TOPICS.selection(&name)?).await? {
        call.edge.one(&TOPICS, &name).await?.shown.and_then(|topic| topic.retention)
    } else {
        None
    };
    let retention = retention(&config, &before.unwrap_or_default())?;
    let caller = call.caller(&bytes)?;
    let done = app::configure(&call.edge, caller, &name, retention).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let done = done.map(|configured| body::topic(&name, configured.topic));
    Ok(respond::done(&done, status, &done.outcome))
}

/// Builds the retention limits from `config`, taking omitted ones from `base`.
fn retention(config: &api::TopicConfig, base: &Retention) -> Answer<Retention> {
    // Zero means no limit.
    let bound = |most: u64| (most > 0).then_some(most);
    let max_per_key = config.max_per_key.map_or(base.max_per_key, bound);
    if max_per_key.is_some_and(|most| most > PER_KEY) {
        return Err(bad_body(format!("max_per_key: must be at most {PER_KEY}")));
    }
    // A table of current values has no age limit, unless one was requested.
    let becomes_table = max_per_key.is_some() && base.max_per_key.is_none();
    let age = if becomes_table && base.max_age == Retention::default().max_age { None } else { base.max_age };
    Ok(Retention {
        max_age: config.max_age.map_or(age, |age| bound(age.as_millis()).map(Millis)),
        max_bytes: config.max_bytes.map_or(base.max_bytes, bound),
        max_messages: config.max_messages.map_or(base.max_messages, bound),
        max_per_key,
        overflow: match config.overflow {
            None => base.overflow,
            Some(api::Overflow::DropOldest) => Overflow::DropOldest,
            Some(api::Overflow::Reject) => Overflow::Reject,
        },
    })
}

/// `DELETE /v1/topics/{t}`
pub async fn delete(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    let done = app::delete(&call.edge, &caller, &name).await?;
    let app::Deleted { messages, subscriptions } = done.outcome;
    let body = api::TopicDeleted { messages, subscriptions, revision: done.revision.0 };
    Ok(respond::done(&done, StatusCode::OK, &body))
}
