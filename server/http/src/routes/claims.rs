//! The routes for semaphores and elections.

use coracle_api::Code::{
    ElectionVacant, LimitMismatch, NotElected, NotHolder, NotLeader, PermitsExhausted, SemaphoreNotFound,
    SessionExpired, TooManyWaiters, WouldDeadlock,
};
use coracle_api::{
    Elected, Election, HoldFrame, Page, PermitsAcquired, PermitsBroken, Released, Renewed, Resigned,
    Semaphore, SemaphoreConfig, Waiting,
};
use coracle_recipes::semaphore::PERMITS;

use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, post, put};
use crate::routes::params::{CLAIM, KEEP, Kind, NOTE, OWNER, PREFIX, Param, REASON, SESSION, TO, WAIT};
use crate::{elections, semaphores};

const PERMIT: &[Param] = &[
    Param::new("permits", Kind::Number(1, PERMITS))
        .says("Number of permits to acquire, all or none. Defaults to 1.")
        .example("1"),
    Param::new("limit", Kind::Number(1, PERMITS))
        .says(
            "Creates the semaphore with this many permits. If it already exists, this must equal its limit.",
        )
        .example("5"),
];
const PRIORITY: Param =
    Param::new("priority", Kind::Number(0, 255)).says("Candidates with a higher priority are elected first.");
const REJOIN: Param =
    Param::flag("rejoin").says("Campaign again, behind all other candidates of the same priority.");
const TOKEN: Param = Param::number("token", 1).says("The fencing token of the leader's term.").required();

pub fn semaphore_family() -> Family {
    Family {
        name: "Semaphores",
        says: "A limited number of permits, granted in order of arrival. A client can acquire several at once, and \
            each holder gets a fencing token.",
        rows: semaphore_rows(),
    }
}

pub fn election_family() -> Family {
    Family {
        name: "Elections",
        says: "Leader election: one leader at a time with a published value, a wait queue of candidates, and a fencing token for each term.",
        rows: election_rows(),
    }
}

#[rustfmt::skip]
fn semaphore_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/semaphores", semaphores::list).says("List semaphores.")
            .takes(&[PREFIX]).pages().waits().watches::<Semaphore>().answers::<Page<Semaphore>>(200),
        get("/v1/semaphores/{name}", semaphores::show).says("Get a semaphore with its limit, holders and wait queue.")
            .waits().watches::<Semaphore>().answers::<Semaphore>(200).problems(&[SemaphoreNotFound]),
        put("/v1/semaphores/{name}", semaphores::configure).says("Set a semaphore's limit permanently.")
            .more("Lowering the limit revokes no permits. No more are granted until the current holders fit within the new limit.")
            .json_required::<SemaphoreConfig>().sample(r#"{"limit":5}"#).changes().answers::<Semaphore>(200).answers::<Semaphore>(201),
        delete("/v1/semaphores/{name}", semaphores::break_all).says("End every hold of a semaphore, and remove its limit once it has no waiters.")
            .takes(&[REASON]).changes().answers::<PermitsBroken>(200).problems(&[SemaphoreNotFound]),
        post("/v1/semaphores/{name}/acquire", semaphores::acquire).says("Acquire permits, or wait for them.")
            .more("202 means that the session keeps its position in the wait queue. Repeat the request on any node to continue waiting.")
            .takes(PERMIT).takes(&[WAIT, KEEP, OWNER, NOTE]).trio().needs("ttl=1m").claims().changes()
            .answers::<PermitsAcquired>(200).answers::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[PermitsExhausted, LimitMismatch, SemaphoreNotFound, WouldDeadlock, TooManyWaiters]),
        post("/v1/semaphores/{name}/release", semaphores::release).says("Release the permits, or leave the wait queue.")
            .takes(CLAIM).claims().changes().answers::<Released>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/semaphores/{name}/renew", semaphores::renew).says("Renew the session, if it holds permits.")
            .takes(CLAIM).claims().answers::<Renewed>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/semaphores/{name}/transfer", semaphores::transfer).says("Transfer the permits to another session.")
            .takes(CLAIM).takes(&[TO]).changes().answers::<Renewed>(200).problems(&[NotHolder, SessionExpired, WouldDeadlock]),
    ]
}

#[rustfmt::skip]
fn election_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/elections", elections::list).says("List elections that have a leader.")
            .takes(&[PREFIX]).pages().waits().watches::<Election>().answers::<Page<Election>>(200),
        get("/v1/elections/{name}", elections::show).says("Get an election with its leader, the leader's value and the waiting candidates.")
            .more("`leader` is null if there is no leader. With `format=raw`, the response is only the leader's value.")
            .waits().formats(&["raw"]).watches::<Election>()
            .answers::<Election>(200).answers_with(200, Content::Value).problems(&[ElectionVacant]),
        post("/v1/elections/{name}/campaign", elections::campaign).says("Become the leader, or wait as a candidate.")
            .more("The body is the value that the candidate publishes once it is the leader. 202 means that the session \
                keeps its position in the wait queue.")
            .takes(&[PRIORITY, WAIT, KEEP, OWNER]).trio().needs("ttl=1m").value().sample("10.0.0.7:80").claims().changes()
            .answers::<Elected>(200).answers::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[NotElected, WouldDeadlock, TooManyWaiters]),
        post("/v1/elections/{name}/proclaim", elections::proclaim).says("Publish a new value as the leader.")
            .takes(&[SESSION, TOKEN]).value().sample("10.0.0.7:81").changes().answers::<Renewed>(200).problems(&[NotLeader, SessionExpired]),
        post("/v1/elections/{name}/resign", elections::resign).says("Step down as the leader, or leave the wait queue.")
            .takes(CLAIM).takes(&[REJOIN]).claims().changes().answers::<Resigned>(200).problems(&[NotLeader, SessionExpired]),
        post("/v1/elections/{name}/renew", elections::renew).says("Renew the session, if it is the leader.")
            .takes(CLAIM).claims().answers::<Renewed>(200).problems(&[NotLeader, SessionExpired]),
        post("/v1/elections/{name}/transfer", elections::transfer).says("Transfer leadership to another session.")
            .takes(CLAIM).takes(&[TO]).changes().answers::<Renewed>(200).problems(&[NotLeader, SessionExpired]),
    ]
}
