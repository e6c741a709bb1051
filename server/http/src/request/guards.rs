//! Parses `If-Held` guards: the claims that must still be held for a write to be applied.

use coracle_api::{ErrorCode, Problem};
use coracle_app::App;
use coracle_recipes::Condition::{IsLeader, LockHeld, PermitsHeld};
use coracle_store::command::Condition;
use coracle_store::{Revision, limits};
use http::HeaderName;
use percent_encoding::percent_decode_str;

use crate::endpoint::operation::Operation;
use crate::request::field::{Input, Parsed, QueryField};
use crate::request::headers::header_text;
use crate::request::param::Param;
use crate::request::{names, query};
use crate::response::problem::{HandlerResult, bad_header};

pub const IF_HELD: HeaderName = HeaderName::from_static("if-held");

/// The guards of all `if_held` parameters and `If-Held` headers.
pub struct Guards(pub Vec<Condition>);

impl QueryField for Guards {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let mut guards = Vec::new();
        while let Some(text) = input.query.text(param.name)? {
            parse_guards(&input.call.state, &text, &mut guards)?;
        }
        for value in input.headers.get_all(&IF_HELD) {
            parse_guards(&input.call.state, header_text(&IF_HELD, value)?, &mut guards)?;
        }
        check_count(&guards).map(|()| Some(Self(guards)))
    }

    fn describe(param: &Param, operation: &mut Operation) {
        Vec::<String>::describe(param, operation);
    }
}

pub fn check_count(guards: &[Condition]) -> HandlerResult<()> {
    if guards.len() > limits::OPERATIONS {
        let detail = format!("too many guards max={}", limits::OPERATIONS);
        return Err(Problem::from_code(ErrorCode::TooManyOps, detail).into());
    }
    Ok(())
}

/// Parses a list of `locks/NAME; token=N` with percent-encoded names. A comma after a token starts the next guard. Any
/// other comma is part of a name.
fn parse_guards(app: &App, mut text: &str, guards: &mut Vec<Condition>) -> HandlerResult<()> {
    let invalid = |detail: &str| bad_header("if-held", detail);
    loop {
        let behind = |(at, _)| Some((&text[..at], text[at + 1..].trim_start().strip_prefix("token=")?));
        let found = text.match_indices(';').find_map(behind);
        let (claim, rest) = found
            .ok_or_else(|| invalid("must name a claim and its token, such as locks/deploy; token=811"))?;
        let (token, rest) = rest.split_once(',').unwrap_or((rest, ""));
        let token = query::number(token.trim().trim_matches('"').as_bytes(), &(1..=u64::MAX))
            .ok_or_else(|| invalid("token must be a positive integer"))?;
        let claim =
            percent_decode_str(claim.trim()).decode_utf8().map_err(|_| invalid("must be valid UTF-8"))?;
        guards.push(held_condition(app, &claim, token).map_err(|detail| invalid(&detail))?);
        text = rest.trim_start_matches([',', ' ', '\t']);
        if text.is_empty() {
            return Ok(());
        }
    }
}

/// The condition that `token` is a current grant of `claim`, such as `locks/deploy`.
pub fn held_condition(app: &App, claim: &str, token: u64) -> Result<Condition, String> {
    let (family, name) = claim.split_once('/').unwrap_or_default();
    let condition = match family {
        "locks" => LockHeld,
        "semaphores" => PermitsHeld,
        "elections" => IsLeader,
        _ => return Err("the claim must be locks/NAME, semaphores/NAME or elections/NAME".to_owned()),
    };
    Ok(condition(names::object(app, family, name)?.into(), Revision(token)).encode())
}
