//! Handlers that read a topic's messages: a single one, or a page from a position, with an optional wait.

use coracle_api::{self as api, Problem};
use coracle_app::topic::TOPICS;
use coracle_app::topic::{self as app, Begin, Wanted};
use coracle_recipes::topic;
use coracle_store::Timestamp;
use http::StatusCode;

use super::{body, stream};
use crate::ask::call::Call;
use crate::ask::query;
use crate::ask::read::Format;
use crate::forms::list::{ITEMS_DEFAULT, ITEMS_MAX};
use crate::forms::objects::NAME;
use crate::forms::watch;
use crate::say::problem::{Answer, Refused, bad_query};
use crate::say::respond;

/// Parses the subject in the path, which is a topic name or a pattern.
pub fn subject(call: &Call) -> Answer<String> {
    let subject = call.name(NAME)?;
    if !topic::is_subject(&subject) {
        let detail = format!(
            "must be dot-separated parts, where * and > are wildcards for whole parts actual={subject:?}"
        );
        return Err(Problem::invalid("path", "name", detail).into());
    }
    Ok(subject)
}

/// Parses a position: `new`, `first`, `last`, a `seq` or a timestamp. Error messages start with `name`.
pub fn begin(name: &str, text: &str, subject: &str) -> Result<Begin, String> {
    if let Some(seq) = query::number(text.as_bytes(), &(1..=u64::MAX)) {
        if topic::is_pattern(subject) {
            return Err(format!(
                "{name}: a pattern has no sequence numbers; use new, first, last or a timestamp"
            ));
        }
        return Ok(Begin::Seq(seq));
    }
    Ok(match text {
        "new" => Begin::New,
        "first" => Begin::First,
        "last" => Begin::Last,
        _ => {
            let time = text.parse::<api::Instant>().map_err(|_| {
                format!(
                    "{name}: must be new, first, last, a seq, or a timestamp such as 2026-11-22T05:40:11Z"
                )
            })?;
            Begin::Time(Timestamp(time.unix_ms()))
        }
    })
}

/// Parses the start position from `Last-Event-ID`, or else from `after` or `from`. Returns `None` if none is given.
fn asked(call: &mut Call, subject: &str) -> Answer<Option<Begin>> {
    let after = call.query.text("after")?;
    let from = call.query.text("from")?;
    match watch::last_event_id(call)?.map_or((after, from), |seen| (Some(seen), None)) {
        (Some(_), Some(_)) => Err(bad_query("from", "cannot be combined with after")),
        (Some(text), None) => {
            let position = query::number(text.as_bytes(), &(0..=u64::MAX));
            position
                .map(|after| Some(Begin::After(after)))
                .ok_or_else(|| bad_query("after", "must be a seq or a revision number"))
        }
        (None, Some(text)) => begin("from", &text, subject).map(Some).map_err(|it| bad_query("from", it)),
        (None, None) => Ok(None),
    }
}

/// `GET /v1/topics/{t}/messages`
pub async fn list(mut call: Call) -> Answer {
    let subject = subject(&call)?;
    let is_stream = watch::is_asked(&mut call)?;
    let begin = asked(&mut call, &subject)?;
    if is_stream {
        let asked = watch::Asked::of(&mut call)?;
        return stream::open(call, subject, begin, asked).await;
    }
    let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
    let freshness = call.reading()?;
    let wait = call.wait()?;
    call.format(&[("json", Format::Json)])?;
    call.query.done()?;
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let wanted = Wanted { subject: subject.clone(), begin, limit, wait };
    let page = app::read(&call.edge, &call.plain(), wanted, freshness).await?;
    Ok(respond::soon(page, move |page| {
        if wait.is_some() && page.is_empty() {
            return respond::not_modified(page.revision);
        }
        respond::json(StatusCode::OK, page.revision, &body::page(&subject, &page))
    }))
}

/// `GET /v1/topics/{t}/messages/{seq}`: returns the message as JSON, or as a raw body with `format=raw`.
pub async fn show(mut call: Call) -> Answer {
    let topic = subject(&call)?;
    let seq = call.uri.path().rsplit('/').next().unwrap_or_default();
    let seq = query::number(seq.as_bytes(), &(1..=u64::MAX))
        .ok_or_else(|| Refused::from(Problem::invalid("path", "seq", "must be a positive integer")))?;
    let freshness = call.reading()?;
    let raw = call.format(&[("json", Format::Json), ("raw", Format::Raw)])? == Some(Format::Raw);
    call.query.done()?;
    call.settle(&TOPICS.selection(&topic)?, freshness).await?;
    let (found, revision) = app::message(&call.edge, &topic, seq)?;
    if raw {
        return Ok(body::bare(revision, &found));
    }
    Ok(respond::json(StatusCode::OK, revision, &body::message(&found)))
}
