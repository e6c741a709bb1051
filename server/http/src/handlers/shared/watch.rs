//! Parses the parameters of a watch, defines its scope, and opens it. [`feed`] writes the stream.

mod feed;
mod limit;

use std::sync::Arc;
use std::time::Duration;

use coracle_app::request::body_budget::Packer;
use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::stream::watch::{self, OnGap, SerializeFn, ServiceProtection, WatchStart};
use coracle_store::{Event, Selection, View};
use futures::StreamExt as _;
use serde::Serialize;

use self::feed::WatchFeed;
use self::limit::CatchUp;
pub use self::limit::FrameLimit;
use crate::handlers::prelude::*;
use crate::request::headers::last_event_id;
use crate::request::query;
use crate::request::read::{STREAM_FORMAT, WAIT_MAX};
use crate::response::{frame, json, values};

const HEARTBEAT: Span = Span::from_millis_saturating(15_000);

/// The parameter `watch` itself. Conditions read it as [`Input::is_watch`].
pub const WATCH: Param = param().named("watch").description(
    "Respond with a stream of frames. The header `Accept: text/event-stream` has the same effect.",
);
pub const IF_WATCH: Param = param().when(|input| input.is_watch).requires("watch=true");
pub const UNLESS_WATCH: Param = param().when(|input| !input.is_watch);
pub const AFTER: Param =
    param().description("The last revision seen. The stream starts after it.").header("Last-Event-ID", "41");

params! {
    /// The parameters of a JSON read that can be a long poll or a watch.
    struct ReadOrWatch {
        read: ReadOptions = UNLESS_WATCH,
        _watch: bool = WATCH,
        watch: Option<WatchParams> = WATCH_PARAMS,
    }

    /// Like [`ReadOrWatch`], for a read that waits for a number of members if it has `min`.
    struct ReadOrAwait {
        mode: ReadOrWatch = param().when(|input| !awaits_min(input)),
        wait: Option<Span> = WAIT.when(awaits_min),
        _watch: bool = WATCH,
        _format: Format = JSON,
    }

    struct WatchParams {
        after: Option<After> = AFTER,
        /// `false` omits the initial snapshot.
        initial: Option<bool>,
        /// What to do if `after` is compacted. `error` returns 410. `snapshot` sends a `gap` frame and a snapshot, even
        /// if `after` is from before a restore.
        on_gap: Option<OnGap>,
        stream: StreamParams,
    }

    /// The parameters that every stream of changes accepts.
    struct StreamParams {
        /// The longest silence before the server sends a `progress` frame.
        heartbeat: Option<Span> = duration(Span::from_millis_saturating(1000), WAIT_MAX),
        /// End the stream after this many frames.
        limit: Option<u64> = positive(),
        /// Exceed `limit` until `synced`, by up to about 1 MiB, so that one response has a whole backlog.
        catch_up: Option<CatchUp> = param().header("Coracle-Catch-Up", "true"),
        format: Format = STREAM_FORMAT,
        freshness: Freshness,
    }
}

/// The definition of an optional [`WatchParams`].
pub const WATCH_PARAMS: Param =
    IF_WATCH.documents(&["after", "initial", "heartbeat", "on_gap", "limit", "catch_up", "format"]);

words!(OnGap { "snapshot" => Report, "error" => Fail });

fn awaits_min(input: &Input<'_>) -> bool {
    !input.is_watch && input.query.has(&["min"])
}

/// The revision after which a stream starts.
pub struct After {
    pub revision: Revision,
    /// Whether it comes from a browser that has lost its stream.
    is_reconnect: bool,
}

impl QueryField for After {
    const KIND: Kind = u64::KIND;

    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let seen = last_event_id(input.headers)?;
        let given = input.query.text(param.name)?;
        let Some(text) = seen.or(given.as_deref()) else { return Ok(None) };
        let revision = query::number(text.as_bytes(), &(0..=u64::MAX)).map(Revision);
        let revision = revision.ok_or_else(|| bad_query(param.name, "must be a revision number"))?;
        Ok(Some(Self { revision, is_reconnect: seen.is_some() }))
    }
}

impl WatchParams {
    fn start(&self) -> WatchStart {
        let is_reconnect = self.after.as_ref().is_some_and(|after| after.is_reconnect);
        let snapshot = self.initial.unwrap_or(true);
        // A reconnecting browser gives up permanently on an error, so it gets a `gap` frame instead.
        let default_on_gap = if is_reconnect { OnGap::Report } else { OnGap::ReportWithinEpoch };
        WatchStart {
            after: self.after.as_ref().map(|after| after.revision),
            snapshot,
            // `Last-Event-ID` is a revision that the browser has seen, never a future one.
            ahead: !snapshot && !is_reconnect,
            on_gap: self.on_gap.unwrap_or(default_on_gap),
        }
    }
}

impl StreamParams {
    pub fn frame_limit(&self) -> FrameLimit {
        FrameLimit::new(self.limit, self.catch_up)
    }

    pub fn heartbeat(&self) -> Duration {
        self.heartbeat.unwrap_or(HEARTBEAT).as_duration()
    }
}

/// The keys that a watch covers, and how their events are serialized.
pub struct HttpWatchScope {
    keys: watch::WatchScope,
    write_event: EventWriter,
    service: Option<Arc<ServiceProtection>>,
    warning: Option<String>,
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
        let ObjectLister { names, read, scanned_recipe } = family;
        let write = |shown: T| -> SerializeFn {
            Box::new(values::bind(move || {
                let mut out = Packer::with_capacity(0);
                json::to_json(&mut out, &shown);
                out.finish().bytes.into()
            }))
        };
        let read = move |view: View<'_>, name: &str| read(view, name).map(write);
        let objects = ObjectLister { names: Box::new(names) as _, read: Box::new(read) as _, scanned_recipe };
        Self::new(selection, watch::WatchSnapshotKind::Objects(objects), write_event)
    }

    /// Makes the frames report a service's settings, and whether it is degraded.
    pub fn with_service(self, service: Arc<ServiceProtection>) -> Self {
        Self { service: Some(service), ..self }
    }

    /// Makes the stream start with a `warning` frame, which unlike the header is visible with `curl -N`.
    pub fn with_warning(self, warning: Option<String>) -> Self {
        Self { warning, ..self }
    }

    fn new(selection: Selection, snapshot: watch::WatchSnapshotKind, write_event: EventWriter) -> Self {
        Self { keys: watch::WatchScope { selection, snapshot }, write_event, service: None, warning: None }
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
pub async fn open(call: Call, watch: WatchParams, scope: HttpWatchScope) -> HandlerResult<UntypedReply> {
    let begin = watch.start();
    let params = watch.stream;
    let HttpWatchScope { keys, write_event, service, warning } = scope;
    // Frames of plain keys depend only on the selection, so all watchers can share them.
    let shares = matches!(keys.snapshot, watch::WatchSnapshotKind::Records);

    let (revision, mut stream) =
        call.state.watch_keys(&call.plain_caller(), keys, begin, params.freshness).await?;
    if let Some(service) = service {
        stream.track_service(service);
    }

    let sse = params.format.is_sse();
    let feed = WatchFeed::new(call.state.clone(), stream, &params, write_event, shares);
    let pieces =
        futures::stream::unfold(feed, |mut feed| async move { feed.next().await.map(|bytes| (bytes, feed)) });
    let first = warning.as_deref().map(|detail| Ok(frame::warning(sse, detail)));
    let mut reply = frame::interruptible(sse, revision, futures::stream::iter(first).chain(pieces));

    if let Some(Ok(warning)) = warning.map(|text| http::HeaderValue::from_bytes(text.as_bytes())) {
        reply.headers_mut().insert(respond::WARNING, warning);
    }
    Ok(reply)
}
