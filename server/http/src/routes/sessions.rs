//! The routes for sessions.

use coracle_api::Code::{SessionExpired, SessionNotFound};
use coracle_api::{
    HoldFrame, Page, Session, SessionClosed, SessionCreate, SessionCreated, SessionRenew, SessionRenewed,
};

use crate::routes::endpoint::{Endpoint, Family, delete, get, post};
use crate::routes::params::{HOLD, Kind, ON_DISCONNECT, PREFIX, Param, SESSION_ID, TTL};
use crate::sessions;

const TTL_HERE: Param = TTL
    .says("How long the session lives without a renewal. Defaults to 15 s. Can be sent in the body instead.");
const NAME: Param = Param::new("name", Kind::Text(0, 512))
    .says("Human-readable name of the client. Can be sent in the body instead.");

const AFTER: Param = Param::number("after", 0)
    .says("The last revision seen. Only what the session lost after it is reported.");

pub fn family() -> Family {
    Family {
        name: "Sessions",
        says: "Lifetimes for keys and claims. If a session is not renewed, everything attached to it ends at once.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/sessions", sessions::list).says("List sessions.")
            .takes(&[PREFIX.says("Include only IDs that start with this prefix.").example("75")]).pages().waits().watches::<Session>().answers::<Page<Session>>(200),
        post("/v1/sessions", sessions::open).says("Open a session.")
            .more("With `hold=true`, the response is a stream that keeps the session alive while the connection is open.")
            .takes(&[TTL_HERE, NAME, HOLD, ON_DISCONNECT]).changes().json::<SessionCreate>()
            .answers::<SessionCreated>(201).streams::<HoldFrame>("hold=true").problems(&[SessionExpired]),
        get("/v1/sessions/{id}", sessions::show).says("Get a session and everything attached to it.")
            .takes(&[SESSION_ID]).waits().watches::<Session>().answers::<Session>(200).problems(&[SessionNotFound, SessionExpired]),
        delete("/v1/sessions/{id}", sessions::close).says("End a session and everything attached to it.")
            .takes(&[SESSION_ID]).changes().answers::<SessionClosed>(200).problems(&[SessionNotFound]),
        post("/v1/sessions/{id}/renew", sessions::renew).says("Renew a session.")
            .more("The response also lists what the session has lost. Pass its `revision` as `after` in the next renewal.")
            .takes(&[SESSION_ID, AFTER]).changes().json::<SessionRenew>()
            .answers::<SessionRenewed>(200).problems(&[SessionNotFound, SessionExpired]),
        post("/v1/sessions/{id}/hold", sessions::hold).says("Keep a session alive while this connection is open.")
            .takes(&[SESSION_ID, AFTER, ON_DISCONNECT.with("")]).streams::<HoldFrame>("").problems(&[SessionNotFound, SessionExpired]),
    ]
}
