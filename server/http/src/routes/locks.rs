//! The routes for locks.

use coracle_api::CodeV2::{LockHeld, LockNotFound, NotHolder, SessionExpired, TooManyWaiters, WouldDeadlock};
use coracle_api::{
    AcquireMany, Acquired, AcquiredMany, Broken, HoldFrame, Lock, LockConfig, PageV2, Released, Renewed,
    Waiting,
};
use coracle_app::auth::audit::Audit;

use crate::handlers::locks;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post, put};
use crate::routes::params::{CLAIM, KEEP, NOTE, OWNER, ParamKind, ParamSpec, REASON, TO, WAIT};

const MAX_TOKEN: ParamSpec = ParamSpec::number("max_token", 0).description(
    "Fail with `fence_stale` if a holder has a greater fencing token, because it acquired the lock later.",
);

const MODE: ParamSpec = ParamSpec::word("mode", &["exclusive", "shared"])
    .description("`exclusive` allows one holder. `shared` allows several, if all of them use it.");

const REENTRANT: ParamSpec = ParamSpec::flag("reentrant")
    .description("If the same session and owner already hold the lock, increment the hold count. The hold ends after as many releases.");
const CONVERT: ParamSpec = ParamSpec::flag("convert").description(
    "Change the mode of the session's hold: to shared immediately, or to exclusive once there is no other holder.",
);

const WITHIN: ParamSpec = ParamSpec::new("within", ParamKind::Pattern("^[0-9a-f]{16}(, ?[0-9a-f]{16}){0,31}$"))
    .description(
        "The sessions of the locks that the caller holds while it waits, so that deadlock detection includes them. \
         Ignored below feature level 8.",
    )
    .header("Coracle-Within", "7587d8aa00000001")
    .example("7587d8aa00000001");

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Locks",
        description: "Exclusive and shared locks, granted in order of arrival, with fencing tokens.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/locks", locks::list).summary("List locks that are held or waited for.")
            .filtered().with_attention("Include only locks that have waiters or an overdue holder.")
            .paginated().with_long_poll().with_watch::<Lock>().responses::<PageV2<Lock>>(200),
        post("/v1/locks", locks::acquire_many).acquiring().summary("Acquire several locks atomically.")
            .description("The request joins the wait queue of every lock, and is granted when it is at the head of all of them.")
            .params(&[WAIT, KEEP, OWNER, WITHIN]).with_lifetime().example_query("ttl=1m").json_required::<AcquireMany>().example_body(r#"{"items":[{"name":"a"},{"name":"b","mode":"shared"}]}"#).with_claim_name().mutating()
            .responses::<AcquiredMany>(200).responses::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[LockHeld, WouldDeadlock, TooManyWaiters]),
        get("/v1/locks/{name}", locks::show).summary("Get a lock with its holders and wait queue.")
            .with_long_poll().with_watch::<Lock>().responses::<Lock>(200).problems(&[LockNotFound]),
        put("/v1/locks/{name}", locks::configure).audited(Audit::InFile).summary("Set a lock's `lock_delay`, `min_hold` and `max_hold`, or reset them with `{}`.")
            .json::<LockConfig>().example_body(r#"{"lock_delay":"5s","min_hold":"1s","max_hold":"1h"}"#).mutating().responses::<Lock>(200).responses::<Lock>(201),
        delete("/v1/locks/{name}", locks::break_all).audited(Audit::InFile).summary("Break a lock: end every hold, and any `lock_delay` or `min_hold` in effect.")
            .params(&[REASON, MAX_TOKEN]).mutating().responses::<Broken>(200).problems(&[LockNotFound]),
        post("/v1/locks/{name}/acquire", locks::acquire).acquiring().summary("Acquire a lock, or wait for it.")
            .description("202 means that the session keeps its position in the wait queue. Repeat the request on any node to continue waiting.")
            .params(&[MODE, REENTRANT, CONVERT, WAIT, KEEP, OWNER, NOTE, WITHIN]).with_lifetime().example_query("ttl=1m").with_claim_name().mutating()
            .responses::<Acquired>(200).responses::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[LockHeld, NotHolder, WouldDeadlock, TooManyWaiters]),
        post("/v1/locks/{name}/release", locks::release).summary("Release a lock, or leave its wait queue.")
            .params(CLAIM).with_claim_name().mutating().responses::<Released>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/locks/{name}/renew", locks::renew).summary("Renew the session, if it holds the lock.")
            .params(CLAIM).with_claim_name().responses::<Renewed>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/locks/{name}/transfer", locks::transfer).summary("Transfer a lock to another session.")
            .params(CLAIM).params(&[TO]).mutating().responses::<Renewed>(200).problems(&[NotHolder, SessionExpired, WouldDeadlock]),
    ]
}
