//! Parses `If-Match` and `If-None-Match`. A key's entity tag is its modification revision.

use coracle_app::error::rejection;
use coracle_store::command::Precondition;
use coracle_store::{Key, Record, Rejection, Revision};
use http::{HeaderName, header};

use crate::request::call::{HttpCall, header_text};
use crate::request::query;
use crate::response::problem::{HandlerResult, HttpError, bad_query};

/// The value of a conditional header: `*`, or a list of revisions.
pub enum EntityTags {
    Any,
    List(Vec<u64>),
}

impl EntityTags {
    /// Parses the entity tags of a read from the parameter `name` or from `header`.
    pub fn parse(
        call: &mut HttpCall,
        name: &'static str,
        header: &HeaderName,
    ) -> HandlerResult<Option<Self>> {
        joined_value(call, name, header)?.map(|text| parse_tags(name, &text)).transpose()
    }

    pub fn matches(&self, revision: Revision) -> bool {
        match self {
            Self::Any => true,
            Self::List(list) => list.contains(&revision.0),
        }
    }
}

/// A revision that no key ever has.
const IMPOSSIBLE_REVISION: u64 = u64::MAX;

/// Returns the query parameter, or all lines of the header joined with commas.
fn joined_value(
    call: &mut HttpCall,
    name: &'static str,
    header: &HeaderName,
) -> HandlerResult<Option<String>> {
    let Some(mut text) = call.query_or_header(name, header)? else { return Ok(None) };
    for line in call.headers.get_all(header).iter().skip(1) {
        let line = header_text(header, line)?;
        if line != text {
            text.extend([",", line]);
        }
    }
    Ok(Some(text))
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

/// Parses `If-Match` and `If-None-Match` into the precondition of a write.
pub fn precondition(call: &mut HttpCall) -> HandlerResult<Precondition> {
    let if_match = joined_value(call, "if_match", &header::IF_MATCH)?;
    let if_none_match = joined_value(call, "if_none_match", &header::IF_NONE_MATCH)?;
    match (if_match, if_none_match) {
        (None, None) => Ok(Precondition::None),
        (Some(_), Some(_)) => Err(bad_query("if_match", "cannot be combined with if_none_match")),
        (Some(text), None) => match parse_tags("if_match", &text)? {
            EntityTags::Any => Ok(Precondition::Present),
            EntityTags::List(list) => match list.as_slice() {
                [] => Ok(Precondition::Matches(Revision(IMPOSSIBLE_REVISION))),
                [0] => Ok(Precondition::Absent),
                [revision] => Ok(Precondition::Matches(Revision(*revision))),
                _ => Err(bad_query("if_match", "must be a single revision on writes")),
            },
        },
        (None, Some(text)) => match parse_tags("if_none_match", &text) {
            Ok(EntityTags::Any) => Ok(Precondition::Absent),
            Ok(EntityTags::List(list)) if list.is_empty() => Ok(Precondition::None),
            _ => Err(bad_query("if_none_match", "must be * on writes")),
        },
    }
}

/// Builds the error for a read whose `If-Match` failed. It is the same error as for a write.
pub fn revision_mismatch(key: &Key, record: &Record, revision: Revision) -> HttpError {
    rejection::rejection_to_error(&Rejection::RevisionMismatch(key.clone(), record.mod_revision), revision)
        .into()
}
