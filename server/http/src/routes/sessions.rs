//! The routes for sessions.

use coracle_api::Code::{SessionExpired, SessionNotFound};
use coracle_api::{
    HoldFrame, Page, Session, SessionClosed, SessionCreate, SessionCreated, SessionRenew, SessionRenewed,
};

use crate::handlers::sessions;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post};
use crate::routes::params::{HOLD, ON_DISCONNECT, PREFIX, ParamKind, ParamSpec, SESSION_ID, TTL};

const SESSION_TTL: ParamSpec = TTL.description(
    "How long the session lives without a renewal. Defaults to 15 s. Can be sent in the body instead.",
);
const NAME: ParamSpec = ParamSpec::new("name", ParamKind::Text(0, 512))
    .description("Human-readable name of the client. Can be sent in the body instead.");

const AFTER: ParamSpec = ParamSpec::number("after", 0)
    .description("The last revision seen. Only what the session lost after it is reported.");

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Sessions",
        description: "Lifetimes for keys and claims. If a session is not renewed, everything attached to it ends at once.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/sessions", sessions::list).summary("List sessions.")
            .params(&[PREFIX.description("Include only IDs that start with this prefix.").example("75")]).paginated().with_long_poll().with_watch::<Session>().responses::<Page<Session>>(200),
        post("/v1/sessions", sessions::open).summary("Open a session.")
            .description("With `hold=true`, the response is a stream that keeps the session alive while the connection is open.")
            .params(&[SESSION_TTL, NAME, HOLD, ON_DISCONNECT]).mutating().json::<SessionCreate>()
            .responses::<SessionCreated>(201).streams::<HoldFrame>("hold=true").problems(&[SessionExpired]),
        get("/v1/sessions/{id}", sessions::show).summary("Get a session and everything attached to it.")
            .params(&[SESSION_ID]).with_long_poll().with_watch::<Session>().responses::<Session>(200).problems(&[SessionNotFound, SessionExpired]),
        delete("/v1/sessions/{id}", sessions::close).summary("End a session and everything attached to it.")
            .params(&[SESSION_ID]).mutating().responses::<SessionClosed>(200).problems(&[SessionNotFound]),
        post("/v1/sessions/{id}/renew", sessions::renew).summary("Renew a session.")
            .description("The response also lists what the session has lost. Pass its `revision` as `after` in the next renewal.")
            .params(&[SESSION_ID, AFTER]).mutating().json::<SessionRenew>()
            .responses::<SessionRenewed>(200).problems(&[SessionNotFound, SessionExpired]),
        post("/v1/sessions/{id}/hold", sessions::hold).summary("Keep a session alive while this connection is open.")
            .params(&[SESSION_ID, AFTER, ON_DISCONNECT.requires("")]).streams::<HoldFrame>("").problems(&[SessionNotFound, SessionExpired]),
    ]
}
