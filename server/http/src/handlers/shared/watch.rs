//! Parses the parameters of a watch, defines its scope, and opens it. [`feed`] writes the stream.

mod feed;

use std::sync::Arc;
use std::time::Duration;

use coracle_api::Span;
use coracle_app::request::body_budget::Packer;
use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::request::read::Freshness;
use coracle_app::stream::watch::{self, OnGap, SerializeFn, ServiceProtection, WatchStart};
use coracle_store::{Event, Revision, Selection, View};
use serde::Serialize;

use self::feed::WatchFeed;
use crate::request::call::{HttpCall, LAST_EVENT_ID};
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::{frame, json, values};

pub const HEARTBEAT: Span = match Span::from_secs(15) {
    Some(span) => span,
    None => panic!("fifteen seconds is a valid duration"),
};

/// The parameters of a `watch=true` request.
pub struct WatchParams {
    begin: WatchStart,
    stream: StreamParams,
}

/// The parameters that every stream of changes accepts.
pub struct StreamParams {
    /// The longest silence before a `progress` frame is sent.
    pub heartbeat: Duration,
    /// The number of frames after which the stream ends.
    pub limit: Option<u64>,
    pub sse: bool,
    pub freshness: Freshness,
}

/// Parses the watch parameters, or returns `None` if the request is not a watch.
pub fn parse_if_requested(call: &mut HttpCall) -> HandlerResult<Option<WatchParams>> {
    if is_requested(call)? { parse(call).map(Some) } else { Ok(None) }
}

/// Whether the client requests a stream, with `watch=true` or with `Accept: text/event-stream`.
pub fn is_requested(call: &mut HttpCall) -> HandlerResult<bool> {
    let watch = call.query.flag("watch")?;
    let accept = call.headers.get(http::header::ACCEPT);
    let accepts_events = accept.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
    Ok(watch.unwrap_or(accepts_events))
}

/// Returns the position at which an `EventSource` lost its stream. It reconnects with its original URL, so this header
/// overrides the query.
pub fn last_event_id(call: &HttpCall) -> HandlerResult<Option<String>> {
    Ok(call.header(&LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned))
}

/// Parses the revision after which a stream starts.
pub fn parse_after(call: &mut HttpCall) -> HandlerResult<Option<Revision>> {
    let after = last_event_id(call)?.or(call.query.text("after")?);
    let after = after.map(|text| {
        crate::request::query::number(text.as_bytes(), &(0..=u64::MAX))
            .ok_or_else(|| bad_query("after", "must be a revision number"))
    });
    Ok(after.transpose()?.map(Revision))
}

/// Parses the watch parameters of an endpoint that always streams.
pub fn parse(call: &mut HttpCall) -> HandlerResult<WatchParams> {
    let is_back = last_event_id(call)?.is_some();
    let (after, snapshot) = (parse_after(call)?, call.query.flag("initial")?.unwrap_or(true));
    // A reconnecting browser gives up permanently on an error, so it gets a `gap` frame instead.
    let unsaid = if is_back { OnGap::Report } else { OnGap::ReportWithinEpoch };
    let begin = WatchStart {
        after,
        snapshot,
        // `Last-Event-ID` is a revision that the browser has seen, never a future one.
        ahead: !snapshot && !is_back,
        on_gap: call
            .query
            .one_of("on_gap", &[("snapshot", OnGap::Report), ("error", OnGap::Fail)])?
            .unwrap_or(unsaid),
    };
    Ok(WatchParams { begin, stream: StreamParams::parse(call)? })
}

impl StreamParams {
    pub fn parse(call: &mut HttpCall) -> HandlerResult<Self> {
        let range = Span::from_millis_saturating(1000)..=Span::from_millis_saturating(600_000);
        Ok(Self {
            heartbeat: call.query.span("heartbeat", range)?.unwrap_or(HEARTBEAT).as_duration(),
            limit: call.query.number("limit", 1..=u64::MAX)?,
            sse: call.format(&[("ndjson", ResponseFormat::Ndjson), ("sse", ResponseFormat::Sse)])?
                == Some(ResponseFormat::Sse),
            freshness: call.freshness()?,
        })
    }
}

/// The keys that a watch covers, and how their events are serialized.
pub struct HttpWatchScope {
    keys: watch::WatchScope,
    write_event: EventWriter,
    service: Option<Arc<ServiceProtection>>,
}

/// Appends an event as JSON if it is within the scope, and returns whether it did.
pub type EventWriter = Box<dyn Fn(&mut Vec<u8>, &Event) -> bool + Send + Sync>;

impl HttpWatchScope {
    /// A scope of plain keys and their values.
    pub fn kv(selection: Selection) -> Self {
        let write_event = |out: &mut Vec<u8>, event: &Event| {
            frame::kv_event(out, event);
            true
        };
        Self::new(selection, watch::WatchSnapshotKind::Records, Box::new(write_event))
    }

    /// A scope of events only, without an initial snapshot.
    pub fn events(selection: Selection, write_event: EventWriter) -> Self {
        Self::new(selection, watch::WatchSnapshotKind::Nothing, write_event)
    }

    /// A scope of the objects of one resource type, in any number and of any size.
    pub fn objects<T: Serialize + Send + 'static>(
        selection: Selection,
        family: ObjectLister<impl objects::ListNames + 'static, impl objects::ReadObject<T> + 'static>,
        write_event: EventWriter,
    ) -> Self {
        let ObjectLister { names, read: show, scanned_recipe: whole } = family;
        let write = |shown: T| -> SerializeFn {
            Box::new(values::bind(move || {
                let mut out = Packer::with_capacity(0);
                json::to_json(&mut out, &shown);
                out.finish().bytes.into()
            }))
        };
        let show = move |view: View<'_>, name: &str| show(view, name).map(write);
        let objects =
            ObjectLister { names: Box::new(names) as _, read: Box::new(show) as _, scanned_recipe: whole };
        Self::new(selection, watch::WatchSnapshotKind::Objects(objects), write_event)
    }

    /// Makes the frames report a service's settings, and whether it is degraded.
    pub fn with_service(self, service: Arc<ServiceProtection>) -> Self {
        Self { service: Some(service), ..self }
    }

    fn new(selection: Selection, snapshot: watch::WatchSnapshotKind, write_event: EventWriter) -> Self {
        Self { keys: watch::WatchScope { selection, snapshot }, write_event, service: None }
    }
}

/// Returns a writer for the events of the recipe object `name`, or of all objects whose names start with `prefix`.
pub fn object_event_writer(name: Option<String>, prefix: String) -> EventWriter {
    Box::new(move |out, event| {
        let within = coracle_recipes::describe(event)
            .is_some_and(|it| name.as_ref().is_none_or(|n| *n == it.name) && it.name.starts_with(&prefix));
        within && frame::any_event(out, event)
    })
}

/// Opens the watch. Any error that prevents it from starting is returned before the first byte of the stream.
pub async fn open(call: HttpCall, watch_params: WatchParams, scope: HttpWatchScope) -> HandlerResult {
    call.query.finish()?;
    let WatchParams { begin, stream: params } = watch_params;
    let HttpWatchScope { keys, write_event, service } = scope;
    // Frames of plain keys depend only on the selection, so all watchers can share them.
    let shares = matches!(keys.snapshot, watch::WatchSnapshotKind::Records);
    let (revision, mut stream) =
        call.state.watch_keys(&call.plain_caller(), keys, begin, params.freshness).await?;
    if let Some(service) = service {
        stream.track_service(service);
    }
    let sse = params.sse;
    let feed = WatchFeed::new(call.state.clone(), stream, &params, write_event, shares);
    let pieces =
        futures::stream::unfold(feed, |mut feed| async move { feed.next().await.map(|bytes| (bytes, feed)) });
    Ok(frame::interruptible(sse, revision, pieces))
}
