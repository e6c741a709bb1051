//! Handlers that create, inspect, seek and delete durable subscriptions.

use coracle_api::ErrorCode::{SubscriptionNotFound, TooLarge};
use coracle_app::resources::topic::{self as app, TOPICS};
use coracle_recipes::queue;
use coracle_recipes::topic::{self, Mode, Settings, SettingsChange, SubscriptionName};

use super::body;
use super::messages::{Subject, parse_position};
use crate::handlers::prelude::*;
use crate::handlers::shared::list::{PageParams, Pagination};
use crate::handlers::shared::settings::{SettingsBody, SettingsParams, SettingsPatch};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/topics/{topic}/subscriptions", list, Object(Verb::Read))
            .summary("List the subscriptions of a topic or pattern."),
        Endpoint::get("/v1/topics/{topic}/subscriptions/{name}", show, Object(Verb::Read))
            .summary("Get a subscription with its position and lag.")
            .problems(&[SubscriptionNotFound]),
        Endpoint::put("/v1/topics/{topic}/subscriptions/{name}", subscribe, Permission::Subscription(None))
            .summary("Create a durable subscription, or change its settings.")
            .description("A new subscription starts at `from`. An existing one keeps its position.")
            .audited(Audit::InFile)
            .example_body(r#"{"from":"first"}"#)
            .statuses(&[200, 201])
            .problems(&[
                SubscriptionNotFound,
                ErrorCode::SubscriptionNotEmpty,
                ErrorCode::QueueKindMismatch,
                ErrorCode::NotImplemented,
            ]),
        Endpoint::delete(
            "/v1/topics/{topic}/subscriptions/{name}",
            unsubscribe,
            Permission::Subscription(Some(Verb::Purge)),
        )
        .summary("Delete a subscription.")
        .audited(Audit::InFile)
        .problems(&[SubscriptionNotFound]),
        Endpoint::post(
            "/v1/topics/{topic}/subscriptions/{name}/seek",
            seek,
            Permission::Subscription(Some(Verb::Configure)),
        )
        .summary("Move a subscription to another position and discard its outstanding deliveries.")
        .audited(Audit::InFile)
        .problems(&[SubscriptionNotFound, TooLarge]),
    ]
}

/// The minimum and maximum visibility timeout. The maximum also limits a redelivery delay.
pub const VISIBILITY_MIN: Span = Span::from_millis_saturating(*topic::VISIBILITY_MS.start());
pub const VISIBILITY_MAX: Span = Span::from_millis_saturating(*topic::VISIBILITY_MS.end());

impl FromPath for SubscriptionName {
    const PARAMS: &[Param] =
        &[super::SUBJECT, name().named("name").description("The subscription's name.").example("mailer")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let Subject(subject) = Subject::from_path(call)?;
        let name = call.name(1)?;
        if !topic::is_topic(&name) {
            return Err(
                Problem::invalid("path", "name", "must be dot-separated parts, without * and >").into()
            );
        }
        Ok(Self { subject: subject.into(), name: name.into() })
    }
}

params! { struct SubscriptionsParams {
    page: PageParams,
    read: ReadOptions,
}}

async fn list(
    PathParams(Subject(subject)): PathParams<Subject>,
    QueryParams(SubscriptionsParams { page, read }): QueryParams<SubscriptionsParams>,
    mut call: Call,
) -> ApiResult<api::Page<api::SubscriptionInfo>> {
    let pagination = Pagination::new(page, &[b"subscriptions", subject.as_bytes()])?;
    let selection = TOPICS.selection(&subject)?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection, read).await? {
        return Ok(unchanged.into());
    }
    // A subscription has no field that can be large.
    let mut page = pagination.page_sized(&call, &app::list(&subject), |_| 0).await?;
    let listed = std::mem::take(&mut page.items);
    let read =
        app::count_lag(&call.state, &subject, page.revision, pagination.pinned_revision(), listed).await;
    let items: Vec<_> =
        read.map_err(|error| pagination.history_error(error))?.iter().map(body::subscription).collect();
    Ok(page.with_items(items).unfiltered_reply())
}

async fn show(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<api::SubscriptionInfo> {
    call.await_freshness(&TOPICS.selection(&name.subject)?, freshness).await?;
    let (read, revision) = app::read_subscription(&call.state, &name).await?;
    Ok(Reply::read(revision, &body::subscription(&read)))
}

async fn subscribe(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(params): QueryParams<SettingsParams>,
    Write(call, caller, body): Write<SettingsBody<api::SubscriptionSpec>>,
) -> ApiResult<api::SubscriptionInfo> {
    // The state machine merges the settings of a subscription itself.
    let patch = body.with(params)?;
    let mut config = patch.apply_to(&api::SubscriptionSpec::default())?;
    let from = config.from.take();
    config.dead_letter = config.dead_letter.map(|dead| call.state.object_name(topic::NAME, &dead));
    config.forward_to = config.forward_to.map(|name| call.state.object_name(queue::NAME, &name));

    let change = with_resets(settings_change(config)?, &patch);
    let from = parse_position("from", from.as_deref().unwrap_or("new"), &name.subject).map_err(bad_body)?;
    let done = app::subscribe(&call.state, caller, name, change, from).await?;

    let shown = &done.outcome.subscription;
    let reply = Reply::written(&done, &body::subscription(shown)).created_if(done.outcome.is_new);
    Ok(reply.header(respond::WARNING, unused_settings_warning(&shown.subscription.settings)))
}

/// Adds the settings that return to their defaults to a change.
fn with_resets(mut change: SettingsChange, patch: &SettingsPatch<api::SubscriptionSpec>) -> SettingsChange {
    let reset = |setting: &str| patch.resets(setting).then_some(true);
    change.forward_to = change.forward_to.or(reset("forward_to").map(|_| "".into()));

    let others = ["mode", "visibility", "max_deliveries", "dead_letter", "filter"];
    if others.iter().all(|setting| patch.sets(setting) || patch.resets(setting)) {
        return SettingsChange { resets: true, ..change };
    }

    let defaults = Settings::default();
    SettingsChange {
        mode: change.mode.or(reset("mode").map(|_| defaults.mode)),
        visibility: change.visibility.or(reset("visibility").map(|_| defaults.visibility)),
        max_deliveries: change.max_deliveries.or(reset("max_deliveries").map(|_| defaults.max_deliveries)),
        resets_dead_letter: reset("dead_letter"),
        resets_filter: reset("filter"),
        ..change
    }
}

/// Warns about the settings for receivers, if a forwarding subscription has any.
pub fn unused_settings_warning(settings: &Settings) -> Option<String> {
    let queue = settings.forward_to.as_ref()?;
    let for_receivers = Settings { filter: None, forward_to: None, ..settings.clone() };
    (for_receivers != Settings::default()).then(|| {
        let ignored = "mode, visibility, max_deliveries and dead_letter have no effect with forward_to";
        format!("{ignored}; configure the queue instead queue={}", queue.escape_default())
    })
}

/// Validates the settings in `config`. The change keeps the omitted ones.
pub fn settings_change(config: api::SubscriptionSpec) -> HandlerResult<SettingsChange> {
    let range = VISIBILITY_MIN..=VISIBILITY_MAX;
    if config.visibility.is_some_and(|visibility| !range.contains(&visibility)) {
        return Err(bad_body(format!("visibility: out of range min={VISIBILITY_MIN} max={VISIBILITY_MAX}")));
    }
    if config.max_deliveries.is_some_and(|most| most > topic::MAX_DELIVERIES) {
        return Err(bad_body(format!("max_deliveries: must be at most {}", topic::MAX_DELIVERIES)));
    }
    if let Some(dead) = &config.dead_letter
        && (check_name(dead).is_err() || !topic::is_topic(dead))
    {
        return Err(bad_body("dead_letter: must be a topic name"));
    }
    if let Some(filter) = &config.filter
        && (check_name(filter).is_err() || !topic::is_subject(filter))
    {
        return Err(bad_body(
            "filter: must be dot-separated parts, where * and > are wildcards for whole parts",
        ));
    }

    if let Some(name) = config.forward_to.as_ref().filter(|name| !name.is_empty())
        && check_name(name).is_err()
    {
        return Err(bad_body("forward_to: must be a queue name, or empty to stop forwarding"));
    }

    Ok(SettingsChange {
        mode: config.mode.map(|mode| match mode {
            api::SubscriptionMode::Shared => Mode::Shared,
            api::SubscriptionMode::Exclusive => Mode::Exclusive,
        }),
        visibility: config.visibility.map(|it| Millis(it.as_millis())),
        max_deliveries: config.max_deliveries,
        dead_letter: config.dead_letter.map(Into::into),
        filter: config.filter.map(Into::into),
        forward_to: config.forward_to.map(Into::into),
        ..SettingsChange::default()
    })
}

async fn unsubscribe(
    PathParams(name): PathParams<SubscriptionName>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::unsubscribe(&call.state, caller, name).await?.map(|()| 1)))
}

params! { struct SeekParams {
    /// The new position: `new`, `first`, `last`, a `seq` or a timestamp.
    to: String = super::POSITION,
}}

async fn seek(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(params): QueryParams<SeekParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::SubscriptionInfo> {
    let to = parse_position("to", &params.to, &name.subject).map_err(|detail| bad_query("to", detail))?;
    let done = app::seek(&call.state, caller, name, to).await?;
    Ok(Reply::written(&done, &body::subscription(&done.outcome)))
}
