//! Handlers for `/v1/topics`: inspect and delete topics, and set their retention. Messages and subscriptions are in
//! submodules.

pub mod body;
pub mod messages;
pub mod publish;
pub mod receipts;
pub mod receive;
pub mod settle;
mod stream;
pub mod subscriptions;

use coracle_app::resources::topic::{self as app, TOPICS};
use coracle_recipes::topic::{MAX_PER_KEY, Overflow, Retention, TopicDetails, bounds};

use crate::handlers::prelude::*;
use crate::handlers::shared::objects::MergeParams;

pub fn group() -> RouteGroup {
    let description = "Publish and subscribe: message logs with dot-separated names, patterns, retention and durable \
        subscriptions.";
    RouteGroup::new(
        "Topics",
        description,
        &[routes, publish::routes, messages::routes, subscriptions::routes, receive::routes, settle::routes],
    )
    .of_recipe("topics")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/topics", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List topics, and patterns that have subscriptions.")
            .param_description(
                "attention",
                "Include only topics that are full, or have a subscription that lags or whose dead letters \
                 are still retained.",
            )
            .watches::<api::Topic>(),
        Endpoint::get("/v1/topics/{topic}", show, Object(Verb::Read))
            .summary("Get a topic's message counts and retention limits.")
            .path_param(&SUBJECT)
            .watches::<api::Topic>()
            .problems(&[ErrorCode::TopicNotFound]),
        Endpoint::put("/v1/topics/{topic}", configure, Object(Verb::Configure))
            .summary("Set a topic's retention limits.")
            .description(
                "`max_per_key: 1` turns the topic into a table of current values, without an age limit.",
            )
            .audited(Audit::InFile)
            .path_param(&TOPIC)
            .example_body(r#"{"max_age":"1h"}"#)
            .statuses(&[200, 201]),
        Endpoint::delete("/v1/topics/{topic}", delete, Object(Verb::Purge))
            .summary("Delete a topic with its messages, limits and subscriptions.")
            .audited(Audit::InFile)
            .path_param(&TOPIC)
            .problems(&[ErrorCode::TopicNotFound]),
    ]
}

/// The permission to receive and settle the messages of a subscription.
const CONSUME: Permission = Permission::Subscription(Some(Verb::Write));

const TOPIC: Param = name()
    .named("topic")
    .description("The topic's name, made of dot-separated parts.")
    .example("orders.paid");
const SUBJECT: Param = TOPIC
    .description("A topic name, or a pattern in which `*` matches one part and `>` matches the rest.")
    .example("orders.*");
const POSITION: Param = pattern("^(new|first|last|[0-9]+|[0-9]{4}-.+)$").example("first");

static OBJECTS: ResourceReader<TopicDetails, api::Topic> =
    ResourceReader { resource: &TOPICS, to_json: body::topic, sessions: None };

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::Topic> {
    OBJECTS.show(name, query, call, app::not_found).await
}

async fn configure(
    PathParams(name): PathParams<String>,
    QueryParams(merge): QueryParams<MergeParams>,
    Write(call, caller, body): Write<OptionalJson<api::TopicConfig>>,
) -> ApiResult<api::Topic> {
    let config =
        body.settings(&call, |view| bounds(view, &name).is_some_and(|it| it != Retention::default())).await?;
    let before = if merge.prepare(&call, &TOPICS.selection(&name)?).await? {
        call.state.read_object(&TOPICS, &name).await?.value.and_then(|topic| topic.retention)
    } else {
        None
    };
    let retention = retention(&config, &before.unwrap_or_default())?;
    let done = app::configure(&call.state, caller, &name, retention).await?;
    let is_new = done.outcome.is_new;
    let done = done.map(|configured| body::topic(&name, configured.topic));
    Ok(Reply::written(&done, &done.outcome).created_if(is_new))
}

/// Builds the retention limits from `config`, taking omitted ones from `base`.
pub fn retention(config: &api::TopicConfig, base: &Retention) -> HandlerResult<Retention> {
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

async fn delete(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::TopicDeleted> {
    let done = app::delete(&call.state, &caller, &name).await?;
    let app::TopicDeletion { messages, subscriptions } = done.outcome;
    let body = api::TopicDeleted { messages, subscriptions, revision: done.revision.0 };
    Ok(Reply::written(&done, &body))
}
