//! Parses what ends a written key: a session, a deadline, or whichever of them it has now.

use coracle_store::{Attach, Deadline, Timestamp};

use crate::handlers::prelude::*;
use crate::request::lifetime::TTL_MAX;

const EXPIRES_IN_MIN: Span = Span::from_millis_saturating(*limits::DEADLINE_MS.start());
const EXPIRES_IN_MAX: Span = Span::from_millis_saturating(*limits::DEADLINE_MS.end());

params! {
    struct KeyLifetimeParams {
        /// Delete the key after this time. Unlike `ttl`, it needs no renewals, and a leader change does not affect it.
        expires_in: Option<Span> = duration(EXPIRES_IN_MIN, EXPIRES_IN_MAX).example("7d"),
        /// Delete the key at this time (RFC 3339), which must be in the future.
        expires_at: Option<api::Instant> = text(1, 64).example("2100-01-01T00:00:00Z"),
        _long_ttl: Option<LongTtl>,
        session: Lifetime,
    }
}

/// The session or the deadline that a request gives its key. It has at most one of them.
pub struct NewLifetime {
    pub session: Lifetime,
    pub deadline: Option<Deadline>,
}

impl FromParams for NewLifetime {
    type Params = KeyLifetimeParams;

    fn from_params(params: KeyLifetimeParams, _: &Input<'_>) -> HandlerResult<Self> {
        let deadline = deadline(params.expires_in, params.expires_at, &params.session.attach);
        Ok(Self {
            deadline: deadline.map_err(|(name, detail)| bad_query(name, detail))?,
            session: params.session,
        })
    }
}

/// Converts the requested deadline of a key with this session. An error has the argument's name, and the reason.
pub fn deadline(
    expires_in: Option<Span>,
    expires_at: Option<api::Instant>,
    attach: &Attach,
) -> Result<Option<Deadline>, (&'static str, String)> {
    let (name, deadline) = match (expires_in, expires_at) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(("expires_at", "cannot be combined with expires_in".into())),
        (Some(span), None) if span < EXPIRES_IN_MIN => {
            return Err(("expires_in", format!("out of range min={EXPIRES_IN_MIN} actual={span}")));
        }
        (Some(span), None) => ("expires_in", Deadline::After(Millis(span.as_millis()))),
        (None, Some(time)) => ("expires_at", Deadline::At(Timestamp(time.unix_ms()))),
    };
    if !matches!(attach, Attach::None | Attach::Keep) {
        return Err((name, "cannot be combined with session, ttl or hold".into()));
    }
    Ok(Some(deadline))
}

impl QueryField for api::Instant {
    const IS_SCALAR: bool = true;

    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let time = input.query.text(param.name)?.map(|text| text.parse::<Self>()).transpose();
        time.map_err(|error| bad_query(param.name, error.to_string()))
    }
}

/// Rejects a `ttl` that is too long for a session, with the name of the parameter that was probably meant.
pub enum LongTtl {}

impl QueryField for LongTtl {
    fn parse(_: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let ttl = input.query.peek_bytes("ttl");
        match ttl.and_then(|ttl| str::from_utf8(&ttl).ok()?.parse::<Span>().ok()) {
            Some(ttl) if ttl > TTL_MAX => Err(bad_query(
                "ttl",
                format!(
                    "too long for a session; to delete the key after this time, use expires_in max={TTL_MAX} actual={ttl}"
                ),
            )),
            _ => Ok(None),
        }
    }

    fn describe(_: &Param, _: &mut crate::endpoint::operation::Operation) {}
}
