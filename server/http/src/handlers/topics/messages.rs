//! Handlers that read a topic's messages: a single one, or a page from a position, with an optional wait.

use coracle_api::{self as api, Problem};
use coracle_app::calendar::log_time;
use coracle_app::resources::topic::TOPICS;
use coracle_app::resources::topic::{self as app, TopicReadRequest, TopicStart};
use coracle_recipes::topic;
use http::StatusCode;

use super::{body, stream};
use crate::handlers::shared::list::{ITEMS_DEFAULT, ITEMS_MAX};
use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::request::query;
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, HttpError, bad_query};
use crate::response::respond;

/// Parses the subject in the path, which is a topic name or a pattern.
pub fn subject(call: &HttpCall) -> HandlerResult<String> {
    let subject = call.name(NAME_SEGMENT)?;
    if !topic::is_subject(&subject) {
        let detail = format!(
            "must be dot-separated parts, where * and > are wildcards for whole parts actual={subject:?}"
        );
        return Err(Problem::invalid("path", "name", detail).into());
    }
    Ok(subject)
}

/// Parses a position: `new`, `first`, `last`, a `seq` or a timestamp. Error messages start with `name`.
pub fn parse_position(name: &str, text: &str, subject: &str) -> Result<TopicStart, String> {
    if let Some(seq) = query::number(text.as_bytes(), &(1..=u64::MAX)) {
        if topic::is_pattern(subject) {
            return Err(format!(
                "{name}: a pattern has no sequence numbers; use new, first, last or a timestamp"
            ));
        }
        return Ok(TopicStart::Seq(seq));
    }
    Ok(match text {
        "new" => TopicStart::New,
        "first" => TopicStart::First,
        "last" => TopicStart::Last,
        _ => {
            let time = text.parse::<api::Instant>().map_err(|_| {
                format!(
                    "{name}: must be new, first, last, a seq, or a timestamp such as 2026-11-22T05:40:11Z"
                )
            })?;
            TopicStart::Time(log_time(time))
        }
    })
}

/// Parses the start position from `Last-Event-ID`, or else from `after` or `from`. Returns `None` if none is given.
fn start_position(call: &mut HttpCall, subject: &str) -> HandlerResult<Option<TopicStart>> {
    let after = call.query.text("after")?;
    let from = call.query.text("from")?;
    match watch::last_event_id(call)?.map_or((after, from), |seen| (Some(seen), None)) {
        (Some(_), Some(_)) => Err(bad_query("from", "cannot be combined with after")),
        (Some(text), None) => {
            let position = query::number(text.as_bytes(), &(0..=u64::MAX));
            position
                .map(|after| Some(TopicStart::After(after)))
                .ok_or_else(|| bad_query("after", "must be a seq or a revision number"))
        }
        (None, Some(text)) => {
            parse_position("from", &text, subject).map(Some).map_err(|it| bad_query("from", it))
        }
        (None, None) => Ok(None),
    }
}

/// `GET /v1/topics/{t}/messages`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    let subject = subject(&call)?;
    let is_stream = watch::is_requested(&mut call)?;
    let begin = start_position(&mut call, &subject)?;
    if is_stream {
        let params = watch::StreamParams::parse(&mut call)?;
        return stream::open(call, subject, begin, params).await;
    }
    let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
    let freshness = call.freshness()?;
    let wait = call.wait()?;
    call.format(&[("json", ResponseFormat::Json)])?;
    call.query.finish()?;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let wanted = TopicReadRequest { subject: subject.clone(), begin, limit, wait };
    let page = app::read(&call.state, &call.plain_caller(), wanted, freshness).await?;
    Ok(respond::from_deferred(page, move |page| {
        if wait.is_some() && page.is_empty() {
            return respond::not_modified(page.revision);
        }
        respond::json(StatusCode::OK, page.revision, &body::page(&subject, &page))
    }))
}

/// `GET /v1/topics/{t}/messages/{seq}`: returns the message as JSON, or as a raw body with `format=raw`.
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let topic = subject(&call)?;
    let seq = call.uri.path().rsplit('/').next().unwrap_or_default();
    let seq = query::number(seq.as_bytes(), &(1..=u64::MAX))
        .ok_or_else(|| HttpError::from(Problem::invalid("path", "seq", "must be a positive integer")))?;
    let freshness = call.freshness()?;
    let raw = call.format(&[("json", ResponseFormat::Json), ("raw", ResponseFormat::Raw)])?
        == Some(ResponseFormat::Raw);
    call.query.finish()?;
    call.await_freshness(&TOPICS.selection(&topic)?, freshness).await?;
    let (found, revision) = app::message(&call.state, &topic, seq)?;
    if raw {
        return Ok(body::raw_message(revision, &found));
    }
    Ok(respond::json(StatusCode::OK, revision, &body::message(&found)))
}
