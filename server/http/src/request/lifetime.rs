//! Parses the parameters that set the lifetime of a key or claim: `session=ID`, `ttl=30s` or `hold=true`.

use std::ops::RangeInclusive;

use coracle_api::Span;
use coracle_app::resources::session::{TTL_DEFAULT, private};
use coracle_app::stream::hold::HoldOptions;
use coracle_store::{Attach, SessionId, limits};

use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, bad_query};

/// The session that a key or claim is attached to, and whether the connection keeps that session alive.
pub struct SessionLifetime {
    pub attach: Attach,
    /// The private session and its ttl, if one is opened.
    pub private: Option<(SessionId, Span)>,
    pub hold: Option<HoldOptions>,
}

impl SessionLifetime {
    /// Attaches to a new private session, which is opened together with the key or claim.
    pub fn private(call: &HttpCall, ttl: Span, hold: Option<HoldOptions>) -> Self {
        let (attach, private) = private(call.state.epoch(), ttl);
        Self { attach, private: Some(private), hold }
    }

    /// Attaches as `attach` specifies, without opening a private session.
    pub fn none(attach: Attach) -> Self {
        Self { attach, private: None, hold: None }
    }
}

/// The allowed range of session TTLs.
pub fn ttl_range() -> RangeInclusive<Span> {
    Span::from_millis_saturating(*limits::TTL_MS.start())
        ..=Span::from_millis_saturating(*limits::TTL_MS.end())
}

/// Parses `session`, `ttl`, `hold` and `on_disconnect`. Returns `None` if the request has none of them.
pub fn parse_lifetime(call: &mut HttpCall) -> HandlerResult<Option<SessionLifetime>> {
    let session = call.optional_session("session")?;
    let ttl = call.query.span("ttl", ttl_range())?;
    let hold = call.query.flag("hold")?.unwrap_or(false);
    let at_once = call.query.one_of("on_disconnect", &[("grace", false), ("expire", true)])?;
    if at_once.is_some() && !hold {
        return Err(bad_query("on_disconnect", "requires hold=true"));
    }
    match (session, ttl, hold) {
        (None, None, false) => Ok(None),
        (Some(session), None, false) => Ok(Some(SessionLifetime::none(Attach::Session(session)))),
        (None, ttl, hold) => {
            let ttl = ttl.unwrap_or(TTL_DEFAULT);
            let hold = hold.then_some(HoldOptions { ttl, expire_at_once: at_once == Some(true) });
            Ok(Some(SessionLifetime::private(call, ttl, hold)))
        }
        (Some(_), ..) => Err(bad_query("session", "cannot be combined with ttl or hold")),
    }
}
