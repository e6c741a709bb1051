//! Parses the parameters that set the lifetime of a key or claim: `session=ID`, `ttl=30s` or `hold=true`.

use coracle_api::{ErrorCode, HoldFrame, Span};
use coracle_app::resources::session::{TTL_DEFAULT, private};
use coracle_app::stream::hold::HoldOptions;
use coracle_store::{Attach, SessionId, limits};

use crate::endpoint::operation::{Operation, schema_of};
use crate::request::call::Context;
use crate::request::field::{FromParams, Input, params};
use crate::request::param::{Param, duration, one_of};
use crate::request::read::{Format, STREAM_FORMAT};
use crate::response::problem::{HandlerResult, bad_query};

pub const TTL_MIN: Span = Span::from_millis_saturating(*limits::TTL_MS.start());
pub const TTL_MAX: Span = Span::from_millis_saturating(*limits::TTL_MS.end());

pub const ON_DISCONNECT: Param = one_of(&["grace", "expire"])
    .description("`expire` ends the session as soon as the connection closes, instead of after its TTL.");

params! {
    struct LifetimeParams {
        /// Attach to this session. An alternative to `ttl` and `hold=true`.
        session: Option<SessionId> = param().problems(&[ErrorCode::SessionExpired, ErrorCode::TooLarge]),
        /// Attach to a new private session with this TTL.
        ttl: Option<Span> = duration(TTL_MIN, TTL_MAX),
        hold: HoldParams,
    }

    struct HoldParams {
        /// Respond with a stream that keeps the session alive while the connection is open, and for one TTL after that.
        hold: bool,
        on_disconnect: Option<&'static str> = ON_DISCONNECT.requires("hold=true"),
        format: Format = STREAM_FORMAT.when(|input| input.query.peek_flag("hold") == Some(true)),
    }
}

/// A request to keep a session alive with the response's stream.
#[derive(Clone, Copy)]
pub struct Hold {
    pub options: HoldOptions,
    pub sse: bool,
}

impl HoldParams {
    /// Returns the hold of a session with this TTL, if one is requested.
    pub fn with_ttl(&self, ttl: Span) -> HandlerResult<Option<Hold>> {
        if self.on_disconnect.is_some() && !self.hold {
            return Err(bad_query("on_disconnect", "requires hold=true"));
        }
        let options = HoldOptions { ttl, expire_at_once: self.on_disconnect == Some("expire") };
        Ok(self.hold.then(|| Hold { options, sse: self.format.is_sse() }))
    }
}

/// The session that a key or claim is attached to, and whether the connection keeps that session alive.
pub struct Lifetime {
    /// `Attach::None` if the request has none of the parameters.
    pub attach: Attach,
    /// The private session and its TTL, if one is opened.
    pub private: Option<(SessionId, Span)>,
    pub hold: Option<Hold>,
}

impl Lifetime {
    /// Attaches to a new private session, which is opened together with the key or claim.
    pub fn private(call: &Context, ttl: Span, hold: Option<Hold>) -> Self {
        let (attach, private) = private(call.state.epoch(), ttl);
        Self { attach, private: Some(private), hold }
    }

    pub fn is_given(&self) -> bool {
        !matches!(self.attach, Attach::None)
    }
}

impl FromParams for Lifetime {
    type Params = LifetimeParams;

    fn from_params(params: LifetimeParams, input: &Input<'_>) -> HandlerResult<Self> {
        let ttl = params.ttl.unwrap_or(TTL_DEFAULT);
        match (params.session, params.ttl, params.hold.with_ttl(ttl)?) {
            (session, None, None) => {
                Ok(Self { attach: session.map_or(Attach::None, Attach::Session), private: None, hold: None })
            }
            (None, _, hold) => Ok(Self::private(input.call, ttl, hold)),
            (Some(_), ..) => Err(bad_query("session", "cannot be combined with ttl or hold")),
        }
    }

    fn describe(operation: &mut Operation) {
        operation.stream = Some((schema_of::<HoldFrame>(), "hold=true"));
    }
}
