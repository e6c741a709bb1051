//! The routes for locks.

use coracle_api::Code::{LockHeld, LockNotFound, NotHolder, SessionExpired, TooManyWaiters, WouldDeadlock};
use coracle_api::{
    AcquireMany, Acquired, AcquiredMany, Broken, HoldFrame, Lock, LockConfig, Page, Released, Renewed,
    Waiting,
};

use crate::locks;
use crate::routes::endpoint::{Endpoint, Family, delete, get, post, put};
use crate::routes::params::{CLAIM, KEEP, NOTE, OWNER, PREFIX, Param, REASON, TO, WAIT};

const MODE: Param = Param::word("mode", &["exclusive", "shared"])
    .says("`exclusive` allows one holder. `shared` allows several, if all of them use it.");

const REENTRANT: Param = Param::flag("reentrant")
    .says("If the same session and owner already hold the lock, increment the hold count. The hold ends after as many releases.");
const CONVERT: Param = Param::flag("convert").says(
    "Change the mode of the session's hold: to shared immediately, or to exclusive once there is no other holder.",
);

pub fn family() -> Family {
    Family {
        name: "Locks",
        says: "Exclusive and shared locks, granted in order of arrival, with fencing tokens.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/locks", locks::list).says("List locks that are held or waited for.")
            .takes(&[PREFIX]).pages().waits().watches::<Lock>().answers::<Page<Lock>>(200),
        post("/v1/locks", locks::acquire_many).says("Acquire several locks atomically.")
            .more("The request joins the wait queue of every lock, and is granted when it is at the head of all of them.")
            .takes(&[WAIT, KEEP, OWNER]).trio().needs("ttl=1m").json_required::<AcquireMany>().sample(r#"{"items":[{"name":"a"},{"name":"b","mode":"shared"}]}"#).claims().changes()
            .answers::<AcquiredMany>(200).answers::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[LockHeld, WouldDeadlock, TooManyWaiters]),
        get("/v1/locks/{name}", locks::show).says("Get a lock with its holders and wait queue.")
            .waits().watches::<Lock>().answers::<Lock>(200).problems(&[LockNotFound]),
        put("/v1/locks/{name}", locks::configure).says("Set a lock's `lock_delay`, `min_hold` and `max_hold`, or reset them with `{}`.")
            .json::<LockConfig>().sample(r#"{"lock_delay":"5s","min_hold":"1s","max_hold":"1h"}"#).changes().answers::<Lock>(200).answers::<Lock>(201),
        delete("/v1/locks/{name}", locks::break_all).says("Break a lock: end every hold, and any `lock_delay` or `min_hold` in effect.")
            .takes(&[REASON]).changes().answers::<Broken>(200).problems(&[LockNotFound]),
        post("/v1/locks/{name}/acquire", locks::acquire).says("Acquire a lock, or wait for it.")
            .more("202 means that the session keeps its position in the wait queue. Repeat the request on any node to continue waiting.")
            .takes(&[MODE, REENTRANT, CONVERT, WAIT, KEEP, OWNER, NOTE]).trio().needs("ttl=1m").claims().changes()
            .answers::<Acquired>(200).answers::<Waiting>(202).streams::<HoldFrame>("hold=true")
            .problems(&[LockHeld, NotHolder, WouldDeadlock, TooManyWaiters]),
        post("/v1/locks/{name}/release", locks::release).says("Release a lock, or leave its wait queue.")
            .takes(CLAIM).claims().changes().answers::<Released>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/locks/{name}/renew", locks::renew).says("Renew the session, if it holds the lock.")
            .takes(CLAIM).claims().answers::<Renewed>(200).problems(&[NotHolder, SessionExpired]),
        post("/v1/locks/{name}/transfer", locks::transfer).says("Transfer a lock to another session.")
            .takes(CLAIM).takes(&[TO]).changes().answers::<Renewed>(200).problems(&[NotHolder, SessionExpired, WouldDeadlock]),
    ]
}
