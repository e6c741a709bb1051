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
use coracle_recipes::topic::{
    self, DEFAULT_MAX_AGE, DEFAULT_MAX_BYTES, MAX_PER_KEY, Overflow, Retention, TopicDetails,
};
use coracle_store::Store;

use crate::handlers::prelude::*;
use crate::handlers::shared::settings::{self, SettingsBody, SettingsParams};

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
            .summary("Change a topic's retention limits.")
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
    QueryParams(params): QueryParams<SettingsParams>,
    Write(call, caller, body): Write<SettingsBody<api::TopicConfig>>,
) -> ApiResult<api::Topic> {
    let patch = body.with(params)?;
    let read = |store: &Store| topic::bounds(store.view(), &name).unwrap_or_default();
    let write = |caller, stored| {
        let wanted = patch.apply_to(&body::config(&stored)).and_then(|mut config| {
            config
                .keep_handled
                .take_if(|_| config.overflow != Some(api::Overflow::Reject) && !patch.sets("keep_handled"));
            retention(&config)
        });
        async {
            let wanted = wanted?;
            if wanted.removes_handled.is_some() && patch.sets("keep_handled") {
                call.state.require_rule(FeatureLevel::keeps_owed_messages, call.deadline).await?;
            }
            Ok(app::configure(&call.state, caller, &name, wanted).await?)
        }
    };

    let done = settings::change(&call.state, &caller, topic::settings_key(&name), read, write).await?;
    let is_new = done.outcome.is_new;
    let done = done.map(|configured| body::topic(&name, configured.topic));
    Ok(Reply::written(&done, &done.outcome).created_if(is_new))
}

/// Validates a topic's limits, and converts them to their stored form. Omitted ones get their defaults.
pub fn retention(config: &api::TopicConfig) -> HandlerResult<Retention> {
    // Zero means no limit.
    let bound = |most: u64| (most > 0).then_some(most);
    let max_per_key = config.max_per_key.and_then(bound);
    if max_per_key.is_some_and(|most| most > MAX_PER_KEY) {
        return Err(bad_body(format!("max_per_key: must be at most {MAX_PER_KEY}")));
    }

    let rejects = config.overflow == Some(api::Overflow::Reject);
    let keeps_handled = config.keep_handled == Some(true);
    if keeps_handled && !rejects {
        return Err(bad_body("keep_handled: requires overflow=reject"));
    }

    // A table of current values has no age limit, unless one was requested.
    let default_age = max_per_key.is_none().then_some(DEFAULT_MAX_AGE);
    let max_age = config.max_age.map(|age| bound(age.as_millis()).map(Millis));
    Ok(Retention {
        max_age: max_age.unwrap_or(default_age),
        max_bytes: config.max_bytes.map_or(Some(DEFAULT_MAX_BYTES), bound),
        max_messages: config.max_messages.and_then(bound),
        max_per_key,
        overflow: if rejects { Overflow::Reject } else { Overflow::DropOldest },
        is_age_set: (max_age == Some(Some(DEFAULT_MAX_AGE))).then_some(true),
        is_size_set: (config.max_bytes == Some(DEFAULT_MAX_BYTES)).then_some(true),
        removes_handled: (rejects && !keeps_handled).then_some(true),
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
