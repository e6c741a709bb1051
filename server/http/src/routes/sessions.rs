//! The routes for sessions.

use coracle_api::CodeV2::{SessionExpired, SessionNotFound};
use coracle_api::{
    HoldFrame, PageV2, Session, SessionBrief, SessionClosed, SessionCreate, SessionCreated, SessionRenew,
    SessionRenewed,
};
use schemars::JsonSchema;

use crate::handlers::sessions;
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post};
use crate::routes::params::{
    CONTAINS, COUNT_ONLY, HOLD, ON_DISCONNECT, PREFIX, ParamKind, ParamSpec, SESSION_ID, TTL,
};

const SESSION_TTL: ParamSpec = TTL.description(
    "How long the session lives without a renewal. Defaults to 15 s. Can be sent in the body instead.",
);
const NAME: ParamSpec = ParamSpec::new("name", ParamKind::Text(0, 512))
    .description("Human-readable name of the client. Can be sent in the body instead.");

const AFTER: ParamSpec = ParamSpec::number("after", 0)
    .description("The last revision seen. Only what the session lost after it is reported.");

const LISTING: &[ParamSpec] = &[
    PREFIX.description("Include only IDs that start with this prefix.").example("75"),
    CONTAINS.description(
        "Include only sessions whose name or ID contains this text, ignoring case. A filtered page can be short or \
            empty, so follow `next_cursor` until it is null. Not for a watch.",
    ),
    COUNT_ONLY,
    ParamSpec::flag("brief")
        .description("Return `counts` instead of `holds`, `waits`, `items` and `keys`. Not for a watch."),
];

/// A page of sessions, which are brief with `brief=true`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum Listed {
    Full(PageV2<Session>),
    Brief(PageV2<SessionBrief>),
}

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
            .params(LISTING).with_attention("Include only sessions that are suspect or stalled.")
            .paginated().with_long_poll().with_watch::<Session>().responses::<Listed>(200),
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
