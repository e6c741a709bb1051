//! Parses `If-Match` and `If-None-Match`. A key's entity tag is its modification revision.

use coracle_store::command::Precondition;

use crate::handlers::prelude::*;
use crate::request::headers::header_text;
use crate::request::query;

const TAGS: Param = pattern(r#"^(\*|(W/)?"?[0-9]+"?(, *(W/)?"?[0-9]+"?)*)$"#);
const IF_MATCH: Param = TAGS
    .description("Proceed only if the object is at this revision. `*` requires only that it exists.")
    .header("If-Match", "\"41\"")
    .example("*");

params! {
    struct ReadConditions {
        if_match: Option<EntityTags> = IF_MATCH,
        /// Return 304 if the key is still at this revision.
        if_none_match: Option<EntityTags> = TAGS.header("If-None-Match", "\"41\"").example("0"),
    }

    struct WriteConditions {
        if_match: Option<Joined> = IF_MATCH,
        /// With `*`, proceed only if the object does not exist.
        if_none_match: Option<Joined> = one_of(&["*"]).header("If-None-Match", "*"),
    }
}

/// The value of a conditional header: `*`, or a list of revisions.
pub enum EntityTags {
    Any,
    List(Vec<u64>),
}

impl EntityTags {
    pub fn matches(&self, revision: Revision) -> bool {
        match self {
            Self::Any => true,
            Self::List(list) => list.contains(&revision.0),
        }
    }
}

/// A revision that no key ever has.
const IMPOSSIBLE_REVISION: u64 = u64::MAX;

impl QueryField for EntityTags {
    const IS_SCALAR: bool = true;

    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        Joined::parse(param, input)?.map(|Joined(text)| parse_tags(param.name, &text)).transpose()
    }
}

/// A query parameter, or all lines of its header joined with commas.
pub struct Joined(String);

impl QueryField for Joined {
    const IS_SCALAR: bool = true;

    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let Some(mut text) = String::parse(param, input)? else { return Ok(None) };
        input.query.has_read_entity_tags = true;
        if let Some(header) = input.header_of(param) {
            for line in input.headers.get_all(header).iter().skip(1) {
                let line = header_text(header, line)?;
                if line != text {
                    text.extend([",", line]);
                }
            }
        }
        Ok(Some(Self(text)))
    }
}

/// Parses `*`, `41`, `"41"`, `W/"41"`, and lists of these. A quoted tag that is not a revision, such as `"abc"`, can
/// match nothing and is left out.
fn parse_tags(name: &str, text: &str) -> HandlerResult<EntityTags> {
    if text.trim() == "*" {
        return Ok(EntityTags::Any);
    }

    let mut is_in_quotes = false;
    let elements = text.split(|it| {
        is_in_quotes ^= it == '"';
        it == ',' && !is_in_quotes
    });
    let invalid = || bad_query(name, "must be a revision, with or without quotes, or *");
    let mut elements = elements.map(str::trim).filter(|tag| !tag.is_empty()).peekable();
    elements.peek().ok_or_else(invalid)?;

    let mut revisions = Vec::new();
    for tag in elements {
        let tag = tag.strip_prefix("W/").unwrap_or(tag);
        match query::number(tag.trim_matches('"').as_bytes(), &(0..=u64::MAX)) {
            Some(revision) => revisions.push(revision),
            None if matches!(tag.as_bytes(), [b'"', .., b'"']) => {}
            None => return Err(invalid()),
        }
    }
    revisions.dedup();
    Ok(EntityTags::List(revisions))
}

impl FromParams for Precondition {
    type Params = WriteConditions;

    fn from_params(params: WriteConditions, _: &Input<'_>) -> HandlerResult<Self> {
        match (params.if_match, params.if_none_match) {
            (None, None) => Ok(Self::None),
            (Some(_), Some(_)) => Err(bad_query("if_match", "cannot be combined with if_none_match")),
            (Some(Joined(text)), None) => match parse_tags("if_match", &text)? {
                EntityTags::Any => Ok(Self::Present),
                EntityTags::List(list) => match list.as_slice() {
                    [] => Ok(Self::Matches(Revision(IMPOSSIBLE_REVISION))),
                    [0] => Ok(Self::Absent),
                    [revision] => Ok(Self::Matches(Revision(*revision))),
                    _ => Err(bad_query("if_match", "must be a single revision on writes")),
                },
            },
            (None, Some(Joined(text))) => match parse_tags("if_none_match", &text) {
                Ok(EntityTags::Any) => Ok(Self::Absent),
                Ok(EntityTags::List(list)) if list.is_empty() => Ok(Self::None),
                _ => Err(bad_query("if_none_match", "must be * on writes")),
            },
        }
    }
}
