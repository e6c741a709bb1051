//! Handlers for `/v1/locks`: acquire one or several locks, release, renew, transfer, break, configure and inspect them.

mod body;

use coracle_api::ErrorCode::{
    LockHeld, LockNotFound, NotHolder, SessionExpired, TooManyWaiters, WouldDeadlock,
};
use coracle_app::resources::lock::{self as app, LOCKS};
use coracle_recipes::lock::{
    self, Acquire, AcquireMany, Config, LockClaimRef, MAX_ENCLOSING_SESSIONS, MAX_HOLD_MS, MAX_LOCK_DELAY_MS,
    MAX_LOCKS_PER_CLAIM, Mode,
};
use coracle_store::Store;

use crate::endpoint::operation::documented_as;
use crate::handlers::prelude::*;
use crate::handlers::shared::claims::{
    self, ClaimBody, ClaimOptions, ClaimRef, NOTE, OWNER, REASON, WaitParams,
};
use crate::handlers::shared::settings::{self, SettingsBody, SettingsParams};
use crate::hints;
use crate::request::names;

pub fn group() -> RouteGroup {
    let description = "Exclusive and shared locks, granted in order of arrival, with fencing tokens.";
    RouteGroup::new("Locks", description, &[routes]).of_recipe("locks")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/locks", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List locks that are held or waited for.")
            .param_description("attention", "Include only locks that have waiters or an overdue holder.")
            .watches::<api::Lock>(),
        Endpoint::post("/v1/locks", acquire_many, Authenticated)
            .summary("Acquire several locks atomically.")
            .description(
                "The request joins the wait queue of every lock, and is granted when it is at the head of \
                 all of them.",
            )
            .acquiring()
            .example_query("ttl=1m")
            .required_body(r#"{"items":[{"name":"a"},{"name":"b","mode":"shared"}]}"#)
            .problems(&[LockHeld, WouldDeadlock, TooManyWaiters]),
        Endpoint::get("/v1/locks/{name}", show, Object(Verb::Read))
            .summary("Get a lock with its holders and wait queue.")
            .watches::<api::Lock>()
            .problems(&[LockNotFound]),
        Endpoint::put("/v1/locks/{name}", configure, Object(Verb::Configure))
            .summary("Change a lock's `lock_delay`, `min_hold` or `max_hold`.")
            .description(
                "This does not acquire the lock. The response to a request without a body has a `warning`.",
            )
            .warning()
            .audited(Audit::InFile)
            .example_body(r#"{"lock_delay":"5s","min_hold":"1s","max_hold":"1h"}"#)
            .statuses(&[200, 201]),
        Endpoint::delete("/v1/locks/{name}", break_all, Object(Verb::Break))
            .summary("Break a lock: end every hold, and any `lock_delay` or `min_hold` in effect.")
            .audited(Audit::InFile)
            .problems(&[LockNotFound]),
        Endpoint::post("/v1/locks/{name}/acquire", acquire, Object(Verb::Write))
            .summary("Acquire a lock, or wait for it.")
            .description(
                "202 means that the session keeps its position in the wait queue. Repeat the request on \
                 any node to continue waiting.",
            )
            .acquiring()
            .example_query("ttl=1m")
            .problems(&[LockHeld, NotHolder, WouldDeadlock, TooManyWaiters]),
        Endpoint::post("/v1/locks/{name}/release", release, Object(Verb::Write))
            .summary("Release a lock, or leave its wait queue.")
            .urgency(Urgency::Exempt)
            .problems(&[NotHolder, SessionExpired]),
        Endpoint::post("/v1/locks/{name}/renew", claims::renew, Object(Verb::Write))
            .summary("Renew the session, if it holds the lock.")
            .urgency(Urgency::Vital)
            .problems(&[NotHolder, SessionExpired]),
        Endpoint::post("/v1/locks/{name}/transfer", claims::transfer, Object(Verb::Write))
            .summary("Transfer a lock to another session.")
            .problems(&[NotHolder, SessionExpired, WouldDeadlock]),
    ]
}

const WITHIN: Param = pattern("^[0-9a-f]{16}(, ?[0-9a-f]{16}){0,31}$")
    .description(
        "The sessions of the locks that the caller holds while it waits, so that deadlock detection includes them.",
    )
    .header("Coracle-Within", "7587d8aa00000001")
    .example("7587d8aa00000001");

words!(Mode { "exclusive" => Exclusive, "shared" => Shared });

static OBJECTS: ResourceReader<lock::LockDetails, api::Lock> =
    ResourceReader { resource: &LOCKS, to_json: body::lock, sessions: Some(body::holder_sessions) };

async fn show(name: PathParams<String>, query: QueryParams<ReadOrWatch>, call: Call) -> ApiResult<api::Lock> {
    OBJECTS.show(name, query, call, app::not_found).await
}

params! { struct AcquireParams {
    /// `exclusive` allows one holder. `shared` allows several, if all of them use it.
    mode: Option<Mode>,
    /// If the same session and owner already hold the lock, increment the hold count. The hold ends after as many
    /// releases.
    reentrant: bool,
    /// Change the mode of the session's hold: to shared immediately, or to exclusive once there is no other holder.
    convert: bool,
    waiting: WaitParams,
    owner: Box<str> = OWNER,
    note: Box<str> = NOTE,
    within: Option<Vec<SessionId>> = WITHIN,
    lifetime: Lifetime,
    claim: ClaimName,
}}

async fn acquire(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<AcquireParams>,
    Write(call, mut caller, ()): Write,
) -> ApiResult<ClaimBody<api::Acquired>> {
    let AcquireParams { mode, reentrant, convert, owner, note, within, .. } = params;
    call.guard_spelling(&mut caller, &name)?;
    params.claim.only_if(!convert && !reentrant)?;
    let options = ClaimOptions::new(&params.waiting, params.lifetime, params.claim)?;
    if convert && reentrant {
        return Err(bad_query("convert", "cannot be combined with reentrant"));
    }

    let claim = app::LockClaim(Acquire {
        lock: name.into(),
        mode: mode.unwrap_or(Mode::Exclusive),
        attach: options.attach_as(&owner),
        owner,
        meta: note,
        wait: options.waits(),
        reentrant,
        convert,
        within,
    });
    claims::make_claim(call, caller, options, claim).await
}

params! { struct AcquireManyParams {
    waiting: WaitParams,
    owner: Box<str> = OWNER,
    within: Option<Vec<SessionId>> = WITHIN,
    lifetime: Lifetime,
    claim: ClaimName,
}}

async fn acquire_many(
    QueryParams(params): QueryParams<AcquireManyParams>,
    Write(call, mut caller, JsonPayload(body)): Write<JsonPayload<api::AcquireMany>>,
) -> ApiResult<ClaimBody<api::AcquiredMany>> {
    let AcquireManyParams { owner, within, .. } = params;
    let options = ClaimOptions::new(&params.waiting, params.lifetime, params.claim)?;
    let count = body.items.len();
    if !(1..=MAX_LOCKS_PER_CLAIM).contains(&count) {
        return Err(bad_body(format!("items: must list 1 to {MAX_LOCKS_PER_CLAIM} locks actual={count}")));
    }

    call.state.require_served_level(call.deadline).await?;
    let mut locks = Vec::with_capacity(count);
    for item in body.items {
        let name = names::object(&call.state, "locks", &item.name)
            .map_err(|detail| bad_body(format!("items.name: {detail}")))?;
        call.guard_spelling(&mut caller, &name)?;
        let mode = match item.mode {
            api::Mode::Exclusive => Mode::Exclusive,
            api::Mode::Shared => Mode::Shared,
        };
        locks.push((Box::from(name), mode));
    }

    let many = AcquireMany { locks, attach: options.attach_as(&owner), owner, wait: options.waits(), within };
    let claim = app::MultiLockClaim::new(many)?;
    claims::make_claim(call, caller, options, claim).await
}

/// The enclosing sessions.
impl QueryField for Vec<SessionId> {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let Some(text) = String::parse(param, input)? else { return Ok(None) };
        let sessions: Option<Vec<SessionId>> = text.split(',').map(|id| id.trim().parse().ok()).collect();
        let Some(sessions) = sessions.filter(|sessions| sessions.len() <= MAX_ENCLOSING_SESSIONS) else {
            let detail = format!("must be 1 to {MAX_ENCLOSING_SESSIONS} session IDs, separated by commas");
            return Err(bad_query("within", detail));
        };
        Ok(Some(sessions))
    }
}

async fn release(
    PathParams(lock): PathParams<Box<str>>,
    QueryParams(params): QueryParams<ClaimRef>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Released> {
    let claim = LockClaimRef { lock, session: params.session, token: params.token };
    let released = app::release(&call.state, params.claim.add_to(caller), claim).await?;
    Ok(Reply::written(&released, &body::released(&released)))
}

params! { struct BreakParams {
    reason: Box<str> = REASON,
    /// Fail with `fence_stale` if a holder has a greater fencing token, because it acquired the lock later.
    max_token: Option<Revision>,
}}

async fn break_all(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<BreakParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Broken> {
    let done = app::break_all(&call.state, caller, &name, params.reason, params.max_token).await?;
    let broken = done.outcome.ended.iter().map(body::holder).collect();
    Ok(Reply::written(&done, &api::Broken { broken, more: done.outcome.more, revision: done.revision.0 }))
}

/// A lock, and a warning for the user of curl, who does not see headers.
#[derive(serde::Serialize)]
struct ConfiguredLock {
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
    #[serde(flatten)]
    lock: api::Lock,
}

documented_as!(ConfiguredLock, api::Lock);

async fn configure(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<SettingsParams>,
    Write(call, caller, body): Write<SettingsBody<api::LockConfig>>,
) -> ApiResult<ConfiguredLock> {
    // Without a body this changes nothing, and its success looks like a grant.
    let warning = (body.is_empty() && params.reset.is_empty()).then_some(hints::ACQUIRE_LOCK);
    let patch = body.with(params)?;
    let read =
        |store: &Store| lock::read(store.view(), &name, 0).and_then(|it| it.config).unwrap_or_default();
    let write = |caller, stored| {
        let wanted = patch.apply_to(&body::config(&stored)).and_then(|config| checked_config(&config));
        async { Ok(app::configure(&call.state, caller, &name, wanted?).await?) }
    };

    let done = settings::change(&call.state, &caller, lock::settings_key(&name), read, write).await?;
    let lock = body::configured(&name, &done.outcome);
    let created = done.outcome.is_new && lock.config.is_some();
    let reply = Reply::written(&done, &ConfiguredLock { warning, lock });
    Ok(reply.created_if(created).header(respond::WARNING, warning))
}

fn checked_config(wanted: &api::LockConfig) -> HandlerResult<Config> {
    let time = |what: &str, span: Option<Span>, most: u64| match span {
        Some(span) if span.as_millis() > most => {
            let most = Span::from_millis_saturating(most);
            Err(bad_body(format!("{what}: must be at most {most} actual={span}")))
        }
        span => Ok(Millis(span.unwrap_or_default().as_millis())),
    };
    Ok(Config {
        lock_delay: time("lock_delay", wanted.lock_delay, MAX_LOCK_DELAY_MS)?,
        min_hold: time("min_hold", wanted.min_hold, MAX_HOLD_MS)?,
        max_hold: time("max_hold", wanted.max_hold, MAX_HOLD_MS)?,
    })
}
