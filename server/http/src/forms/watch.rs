//! Parses the parameters of a watch, defines its scope, and opens it. [`feed`] writes the stream.

mod feed;

use std::time::Duration;

use coracle_api::Span;
use coracle_app::follow::{self, Begin, OnGap, Write};
use coracle_app::look::{self, Many};
use coracle_app::read::Freshness;
use coracle_app::unsent::Packer;
use coracle_store::{Event, Revision, Selection, View};
use serde::Serialize;

use self::feed::Feed;
use crate::ask::call::{Call, LAST_EVENT_ID};
use crate::ask::read::Format;
use crate::say::problem::{Answer, bad_query};
use crate::say::{frame, json};

pub const HEARTBEAT: Span = match Span::from_secs(15) {
    Some(span) => span,
    None => panic!("fifteen seconds is a valid duration"),
};

/// The parameters of a `watch=true` request.
pub struct Watching {
    begin: Begin,
    stream: Asked,
}

/// The parameters that every stream of changes accepts.
pub struct Asked {
    /// The longest silence before a `progress` frame is sent.
    pub heartbeat: Duration,
    /// The number of frames after which the stream ends.
    pub limit: Option<u64>,
    pub sse: bool,
    pub freshness: Freshness,
}

/// Parses the watch parameters, or returns `None` if the request is not a watch.
pub fn asked(call: &mut Call) -> Answer<Option<Watching>> {
    if is_asked(call)? { parameters(call).map(Some) } else { Ok(None) }
}

/// Whether the client requests a stream, with `watch=true` or with `Accept: text/event-stream`.
pub fn is_asked(call: &mut Call) -> Answer<bool> {
    let watch = call.query.flag("watch")?;
    let accept = call.headers.get(http::header::ACCEPT);
    let accepts_events = accept.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
    Ok(watch.unwrap_or(accepts_events))
}

/// Returns the position at which an `EventSource` lost its stream. It reconnects with its original URL, so this header
/// overrides the query.
pub fn last_event_id(call: &Call) -> Answer<Option<String>> {
    Ok(call.header(&LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned))
}

/// Parses the watch parameters of an endpoint that always streams.
pub fn parameters(call: &mut Call) -> Answer<Watching> {
    let seen = last_event_id(call)?;
    let is_back = seen.is_some();
    let after = seen.or(call.query.text("after")?);
    let after = after.map(|text| {
        crate::ask::query::number(text.as_bytes(), &(0..=u64::MAX))
            .ok_or_else(|| bad_query("after", "must be a revision number"))
    });
    let (after, snapshot) = (after.transpose()?.map(Revision), call.query.flag("initial")?.unwrap_or(true));
    // A reconnecting browser gives up permanently on an error, so it gets a `gap` frame instead.
    let unsaid = if is_back { OnGap::Tell } else { OnGap::TellWithinEpoch };
    let begin = Begin {
        after,
        snapshot,
        // `Last-Event-ID` is a revision that the browser has seen, never a future one.
        ahead: !snapshot && !is_back,
        on_gap: call
            .query
            .word("on_gap", &[("snapshot", OnGap::Tell), ("error", OnGap::Refuse)])?
            .unwrap_or(unsaid),
    };
    Ok(Watching { begin, stream: Asked::of(call)? })
}

impl Asked {
    pub fn of(call: &mut Call) -> Answer<Self> {
        let range = Span::from_millis_saturating(1000)..=Span::from_millis_saturating(600_000);
        Ok(Self {
            heartbeat: call.query.span("heartbeat", range)?.unwrap_or(HEARTBEAT).as_duration(),
            limit: call.query.number("limit", 1..=u64::MAX)?,
            sse: call.format(&[("ndjson", Format::Ndjson), ("sse", Format::Sse)])? == Some(Format::Sse),
            freshness: call.reading()?,
        })
    }
}

/// The keys that a watch covers, and how their events are serialized.
pub struct Scope {
    keys: follow::Scope,
    told: Told,
}

/// Appends an event as JSON if it is within the scope, and returns whether it did.
pub type Told = Box<dyn Fn(&mut Vec<u8>, &Event) -> bool + Send + Sync>;

impl Scope {
    /// A scope of plain keys and their values.
    pub fn kv(selection: Selection) -> Self {
        let told = |out: &mut Vec<u8>, event: &Event| {
            frame::kv_event(out, event);
            true
        };
        Self::new(selection, follow::Snapshot::Records, Box::new(told))
    }

    /// A scope of events only, without an initial snapshot.
    pub fn events(selection: Selection, told: Told) -> Self {
        Self::new(selection, follow::Snapshot::Nothing, told)
    }

    /// A scope of the objects of one resource type, in any number and of any size.
    pub fn family<T: Serialize + Send + 'static>(
        selection: Selection,
        family: Many<impl look::Names + 'static, impl look::Show<T> + 'static>,
        told: Told,
    ) -> Self {
        let Many { names, show, whole } = family;
        let write = |shown: T| -> Write {
            Box::new(move || {
                let mut out = Packer::with_capacity(0);
                json::to_json(&mut out, &shown);
                out.finish().bytes.into()
            })
        };
        let show = move |view: View<'_>, name: &str| show(view, name).map(write);
        let objects = Many { names: Box::new(names) as _, show: Box::new(show) as _, whole };
        Self::new(selection, follow::Snapshot::Objects(objects), told)
    }

    fn new(selection: Selection, snapshot: follow::Snapshot, told: Told) -> Self {
        Self { keys: follow::Scope { selection, snapshot }, told }
    }
}

/// Returns a writer for the events of the recipe object `name`, or of all objects whose names start with `prefix`.
pub fn named(name: Option<String>, prefix: String) -> Told {
    Box::new(move |out, event| {
        let within = coracle_recipes::describe(event)
            .is_some_and(|it| name.as_ref().is_none_or(|n| *n == it.name) && it.name.starts_with(&prefix));
        within && frame::any_event(out, event)
    })
}

/// Opens the watch. Any error that prevents it from starting is returned before the first byte of the stream.
pub async fn open(call: Call, watching: Watching, scope: Scope) -> Answer {
    call.query.done()?;
    let Watching { begin, stream: asked } = watching;
    let Scope { keys, told } = scope;
    // Frames of plain keys depend only on the selection, so all watchers can share them.
    let shares = matches!(keys.snapshot, follow::Snapshot::Records);
    let (revision, stream) = call.edge.follow(&call.plain(), keys, begin, asked.freshness).await?;
    let sse = asked.sse;
    let feed = Feed::new(call.edge.clone(), stream, &asked, told, shares);
    let pieces =
        futures::stream::unfold(feed, |mut feed| async move { feed.next().await.map(|bytes| (bytes, feed)) });
    Ok(frame::interruptible(sse, revision, pieces))
}
