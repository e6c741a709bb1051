//! The routes for semaphores and elections.

use coracle_api::CodeV2::{
    ElectionVacant, LimitMismatch, NotElected, NotHolder, NotLeader, PermitsExhausted, SemaphoreNotFound,
    SessionExpired, TooManyWaiters, WouldDeadlock,
};
use coracle_api::{
    Elected, Election, HoldFrame, PageV2, PermitsAcquired, PermitsBroken, Released, Renewed, Resigned,
    Semaphore, SemaphoreConfig, Waiting,
};
use coracle_app::auth::audit::Audit;
use coracle_recipes::semaphore::MAX_PERMITS;

use crate::handlers::{elections, semaphores};
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, post, put};
use crate::routes::params::{CLAIM, KEEP, NOTE, OWNER, ParamKind, ParamSpec, REASON, SESSION, TO, WAIT};

const PERMIT: &[ParamSpec] = &[
    ParamSpec::new("permits", ParamKind::Number(1, MAX_PERMITS))
        .description("Number of permits to acquire, all or none. Defaults to 1.")
        .example("1"),
    ParamSpec::new("limit", ParamKind::Number(1, MAX_PERMITS))
        .description(
            "Creates the semaphore with this many permits. If it already exists, this must equal its limit.",
        )
        .example("5"),
];
const PRIORITY: ParamSpec = ParamSpec::new("priority", ParamKind::Number(0, 255))
    .description("Candidates with a higher priority are elected first.");
const REJOIN: ParamSpec = ParamSpec::flag("rejoin")
    .description("Campaign again, behind all other candidates of the same priority.");
const TOKEN: ParamSpec =
    ParamSpec::number("token", 1).description("The fencing token of the leader's term.").required();

pub fn semaphore_group() -> RouteGroup {
    RouteGroup {
        name: "Semaphores",
        description: "A limited number of permits, granted in order of arrival. A client can acquire several at once, and \
            each holder gets a fencing token.",
        rows: semaphore_rows(),
    }
}

pub fn election_group() -> RouteGroup {
    RouteGroup {
        name: "Elections",
        description: "Leader election: one leader at a time with a published value, a wait queue of candidates, and a fencing token for each term.",
        rows: election_rows(),
    }
}

#[rustfmt::skip]
fn semaphore_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/semaphores", semaphores::list).summary("List semaphores.")
            .filtered().with_attention("Include only semaphores that have waiters.")
            .paginated().with_long_poll().with_watch::<Semaphore>().responses::<PageV2<Semaphore>>(200),
        get("/v1/semaphores/{name}", semaphores::show).summary("Get a semaphore with its limit, holders and wait queue.")
            .with_long_poll().with_watch::<Semaphore>().responses::<Semaphore>(200).problems(&[SemaphoreNotFound]),
        put("/v1/semaphores/{name}", semaphores::configure).audited(Audit::InFile).summary("Set a semaphore's limit permanently.")
            .description("Lowering the limit revokes no permits. No more are granted until the current holders fit within the new limit.")
            .json_required::<SemaphoreConfig>().example_body(r#"{"limit":5}"#).mutating().responses::<Semaphore>(200).responses::<Semaphore>(201),
        delete("/v1/semaphores/{name}", semaphores::break_all).audited(Audit::InFile).summary("End every hold of a semaphore, and remove its limit once it has no waiters.")
            .params(&[REASON]).mutating().responses::<PermitsBroken>(200).problems(&[SemaphoreNotFound]),
        post("/v1/semaphores/{name}/acquire", semaphores::acquire).acquiring().summary("Acquire permits, or wait for them.")
            .description("202 means that the session keeps its position in the wait queue. Repeat the request on any node to continue waiting.")
            .params(PERMIT).params(&[WAIT, KEEP, OWNER, NOTE]).with_lifetime().example_query("ttl=1m").with_claim_name().mutating()
            .responses::<PermitsAcquired>(200).responses::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[PermitsExhausted, LimitMismatch, SemaphoreNotFound, WouldDeadlock, TooManyWaiters]),
        post("/v1/semaphores/{name}/release", semaphores::release).summary("Release the permits, or leave the wait queue.")
            .params(CLAIM).with_claim_name().mutating().responses::<Released>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/semaphores/{name}/renew", semaphores::renew).summary("Renew the session, if it holds permits.")
            .params(CLAIM).with_claim_name().responses::<Renewed>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/semaphores/{name}/transfer", semaphores::transfer).summary("Transfer the permits to another session.")
            .params(CLAIM).params(&[TO]).mutating().responses::<Renewed>(200).problems(&[NotHolder, SessionExpired, WouldDeadlock]),
    ]
}

#[rustfmt::skip]
fn election_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/elections", elections::list).with_values().summary("List elections that have a leader.")
            .filtered().with_attention("Include only elections that have no leader.")
            .paginated().with_long_poll().with_watch::<Election>().responses::<PageV2<Election>>(200),
        get("/v1/elections/{name}", elections::show).with_values().summary("Get an election with its leader, the leader's value and the waiting candidates.")
            .description("`leader` is null if there is no leader. With `format=raw`, the response is only the leader's value.")
            .with_long_poll().formats(&["raw"]).with_watch::<Election>()
            .responses::<Election>(200).response_with(200, ResponseContent::Value).problems(&[ElectionVacant]),
        post("/v1/elections/{name}/campaign", elections::campaign).acquiring().summary("Become the leader, or wait as a candidate.")
            .description("The body is the value that the candidate publishes once it is the leader. 202 means that the session \
                keeps its position in the wait queue.")
            .params(&[PRIORITY, WAIT, KEEP, OWNER]).with_lifetime().example_query("ttl=1m").value_body().example_body("10.0.0.7:80").with_claim_name().mutating()
            .responses::<Elected>(200).responses::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[NotElected, WouldDeadlock, TooManyWaiters]),
        post("/v1/elections/{name}/proclaim", elections::proclaim).summary("Publish a new value as the leader.")
            .params(&[SESSION, TOKEN]).value_body().example_body("10.0.0.7:81").mutating().responses::<Renewed>(200).problems(&[NotLeader, SessionExpired]),
        post("/v1/elections/{name}/resign", elections::resign).summary("Step down as the leader, or leave the wait queue.")
            .params(CLAIM).params(&[REJOIN]).with_claim_name().mutating().responses::<Resigned>(200).problems(&[NotLeader, SessionExpired]),
        post("/v1/elections/{name}/renew", elections::renew).summary("Renew the session, if it is the leader.")
            .params(CLAIM).with_claim_name().responses::<Renewed>(200).problems(&[NotLeader, SessionExpired]),
        post("/v1/elections/{name}/transfer", elections::transfer).summary("Transfer leadership to another session.")
            .params(CLAIM).params(&[TO]).mutating().responses::<Renewed>(200).problems(&[NotLeader, SessionExpired]),
    ]
}
