//! Handlers that read a topic's messages: a single one, or a page from a position, with an optional wait.

use coracle_app::calendar::log_time;
use coracle_app::resources::topic::{self as app, TOPICS, TopicReadRequest, TopicStart};
use coracle_recipes::topic;

use super::{body, stream};
use crate::handlers::prelude::*;
use crate::handlers::shared::list::LIMIT;
use crate::request::headers::last_event_id;
use crate::request::query;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/topics/{topic}/messages", list, Object(Verb::Read))
            .summary("Read or watch messages.")
            .description(
                "A position is a `seq` for a topic, and a revision for a pattern. Revisions order the \
                 messages of all topics.",
            )
            .with_values()
            .responds(304, Content::None)
            .streams::<api::TopicFrame>("watch=true")
            .problems(&[ErrorCode::TooManyWaiters]),
        Endpoint::get("/v1/topics/{topic}/messages/{seq}", show, Object(Verb::Read))
            .summary("Get one message.")
            .with_values()
            .responds(200, Content::Value)
            .problems(&[ErrorCode::MessageNotFound]),
    ]
}

/// A topic name or a pattern.
pub struct Subject(pub String);

impl FromPath for Subject {
    const PARAMS: &[Param] = &[super::SUBJECT];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let subject = call.name(0)?;
        if !topic::is_subject(&subject) {
            let detail = format!(
                "must be dot-separated parts, where * and > are wildcards for whole parts actual={subject:?}"
            );
            return Err(Problem::invalid("path", "name", detail).into());
        }
        Ok(Self(subject))
    }
}

/// A topic, and the sequence number of a message.
impl FromPath for (String, u64) {
    const PARAMS: &[Param] =
        &[super::TOPIC, positive().named("seq").description("The message's sequence number.")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let Subject(topic) = Subject::from_path(call)?;
        let seq = query::number(call.path_param(1).as_bytes(), &(1..=u64::MAX));
        Ok((topic, seq.ok_or_else(|| Problem::invalid("path", "seq", "must be a positive integer"))?))
    }
}

/// Parses a position: `new`, `first`, `last`, a `seq` or a timestamp. Error messages start with `name`.
pub fn parse_position(name: &str, text: &str, subject: &str) -> Result<TopicStart, String> {
    match (text, query::number(text.as_bytes(), &(1..=u64::MAX))) {
        ("new", _) => Ok(TopicStart::New),
        ("first", _) => Ok(TopicStart::First),
        ("last", _) => Ok(TopicStart::Last),
        (_, Some(_)) if topic::is_pattern(subject) => {
            Err(format!("{name}: a pattern has no sequence numbers; use new, first, last or a timestamp"))
        }
        (_, Some(seq)) => Ok(TopicStart::Seq(seq)),
        (_, None) => text.parse().map(|time| TopicStart::Time(log_time(time))).map_err(|_| {
            format!("{name}: must be new, first, last, a seq, or a timestamp such as 2026-11-22T05:40:11Z")
        }),
    }
}

/// Where reading starts. `Last-Event-ID` overrides both parameters.
pub struct Start(StartParams);

impl FromParams for Start {
    type Params = StartParams;

    fn from_params(params: StartParams, input: &Input<'_>) -> HandlerResult<Self> {
        let seen = last_event_id(input.headers)?;
        Ok(Self(seen.map_or(params, |seen| StartParams { after: Some(seen.into()), from: None })))
    }
}

/// Parses the start position. Returns `None` if none is given.
fn start_position(Start(params): Start, subject: &str) -> HandlerResult<Option<TopicStart>> {
    match (params.after, params.from) {
        (Some(_), Some(_)) => Err(bad_query("from", "cannot be combined with after")),
        (Some(text), None) => query::number(&text, &(0..=u64::MAX))
            .map(|after| Some(TopicStart::After(after)))
            .ok_or_else(|| bad_query("after", "must be a seq or a revision number")),
        (None, Some(text)) => {
            parse_position("from", &text, subject).map(Some).map_err(|it| bad_query("from", it))
        }
        (None, None) => Ok(None),
    }
}

params! {
    struct MessagesParams {
        freshness: Freshness = UNLESS_WATCH,
        start: Start,
        limit: usize = LIMIT.when(|input| !input.is_watch),
        _format: Format = JSON.when(|input| !input.is_watch),
        _watch: bool = watch::WATCH,
        stream: Option<watch::StreamParams> = watch::IF_WATCH,
        wait: Option<Span> = WAIT.when(|input| !input.is_watch),
    }

    struct StartParams {
        /// The last position seen: a `seq` for a topic, or a revision for a pattern. Reading continues after it.
        after: Option<Vec<u8>> = number(0, u64::MAX).header("Last-Event-ID", "41"),
        /// Where to start: `new`, `first`, `last`, a `seq` or a timestamp. Without `from` and `after`, a page starts at
        /// `first`, and a wait or stream at `new`.
        from: Option<String> = super::POSITION,
    }
}

async fn list(
    PathParams(Subject(subject)): PathParams<Subject>,
    QueryParams(params): QueryParams<MessagesParams>,
    call: Call,
) -> ApiResult<api::TopicMessages> {
    let MessagesParams { freshness, start, limit, stream, wait, .. } = params;
    let begin = start_position(start, &subject)?;
    if let Some(params) = stream {
        return stream::open(call, subject, begin, params).await.map(Reply::from);
    }
    let wanted = TopicReadRequest { subject: subject.clone(), begin, limit, wait };
    let page = app::read(&call.state, &call.plain_caller(), wanted, freshness).await?;
    Ok(Reply::deferred(page, move |page| {
        if wait.is_some() && page.is_empty() {
            return respond::not_modified(page.revision).into();
        }
        Reply::read(page.revision, &body::page(&subject, &page))
    }))
}

params! { struct MessageParams {
    freshness: Freshness,
    format: Format = JSON_OR_RAW,
}}

async fn show(
    PathParams((topic, seq)): PathParams<(String, u64)>,
    QueryParams(params): QueryParams<MessageParams>,
    call: Call,
) -> ApiResult<api::TopicMessage> {
    call.await_freshness(&TOPICS.selection(&topic)?, params.freshness).await?;
    let (found, revision) = app::message(&call.state, &topic, seq)?;
    if params.format.is_raw() {
        return Ok(body::raw_message(revision, &found).into());
    }
    Ok(Reply::read(revision, &body::message(&found)))
}
