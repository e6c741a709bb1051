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
use coracle_app::resources::topic::{self as app, TOPICS};
use coracle_recipes::topic::{MAX_PER_KEY, Overflow, Retention, TopicDetails, bounds};
use coracle_store::Millis;
use http::StatusCode;

use crate::handlers::shared::objects::ResourceReader;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_body};
use crate::response::respond;

pub use receipts::parse_receipt;

static OBJECTS: ResourceReader<TopicDetails, api::Topic> =
    ResourceReader { resource: &TOPICS, to_json: body::topic, sessions: None };

/// `GET /v1/topics`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/topics/{t}`
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS.get_one(call, app::not_found).await
}

/// `PUT /v1/topics/{t}`
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (config, bytes) = call
        .settings_json::<api::TopicConfig>(|view| {
            bounds(view, &name).is_some_and(|it| it != Retention::default())
        })
        .await?;
    let before = if call.prepare_merge(&TOPICS.selection(&name)?).await? {
        call.state.read_object(&TOPICS, &name).await?.value.and_then(|topic| topic.retention)
    } else {
        None
    };
    let retention = retention(&config, &before.unwrap_or_default())?;
    let caller = call.write_caller(&bytes)?;
    let done = app::configure(&call.state, caller, &name, retention).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let done = done.map(|configured| body::topic(&name, configured.topic));
    Ok(respond::write_result(&done, status, &done.outcome))
}

/// Builds the retention limits from `config`, taking omitted ones from `base`.
fn retention(config: &api::TopicConfig, base: &Retention) -> HandlerResult<Retention> {
    // Zero means no limit.
    let bound = |most: u64| (most > 0).then_some(most);
    let max_per_key = config.max_per_key.map_or(base.max_per_key, bound);
    if max_per_key.is_some_and(|most| most > MAX_PER_KEY) {
        return Err(bad_body(format!("max_per_key: must be at most {MAX_PER_KEY}")));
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
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::delete(&call.state, &caller, &name).await?;
    let app::TopicDeletion { messages, subscriptions } = done.outcome;
    let body = api::TopicDeleted { messages, subscriptions, revision: done.revision.0 };
    Ok(respond::write_result(&done, StatusCode::OK, &body))
}
