//! ① ⑦ Watches over HTTP: what is asked for, and what it is about. [`feed`] writes the stream.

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
    None => panic!("fifteen seconds are a span"),
};

/// `watch=true` and what goes with it.
pub struct Watching {
    begin: Begin,
    stream: Asked,
}

/// What every stream of changes may ask for.
pub struct Asked {
    /// A `progress` frame at least so often.
    pub heartbeat: Duration,
    /// Frames left to send.
    pub limit: Option<u64>,
    pub sse: bool,
    pub freshness: Freshness,
}

/// The parameters of a watch; `None` if the request is none.
pub fn asked(call: &mut Call) -> Answer<Option<Watching>> {
    if is_asked(call)? { parameters(call).map(Some) } else { Ok(None) }
}

/// Whether a stream is asked for: by `watch=true`, or by the form that is accepted.
pub fn is_asked(call: &mut Call) -> Answer<bool> {
    let watch = call.query.flag("watch")?;
    let accept = call.headers.get(http::header::ACCEPT);
    let accepts_events = accept.is_some_and(|value| value.as_bytes().starts_with(b"text/event-stream"));
    Ok(watch.unwrap_or(accepts_events))
}

/// Where an `EventSource` was when it lost its stream. It comes back with its first URL, so this wins over the query.
pub fn last_event_id(call: &Call) -> Answer<Option<String>> {
    Ok(call.header(&LAST_EVENT_ID)?.filter(|id| !id.is_empty()).map(str::to_owned))
}

/// The parameters of an endpoint that always streams.
pub fn parameters(call: &mut Call) -> Answer<Watching> {
    let seen = last_event_id(call)?;
    let is_back = seen.is_some();
    let after = seen.or(call.query.text("after")?);
    let after = after.map(|text| {
        crate::ask::query::number(text.as_bytes(), &(0..=u64::MAX))
            .ok_or_else(|| bad_query("after", "a revision"))
    });
    let (after, snapshot) = (after.transpose()?.map(Revision), call.query.flag("initial")?.unwrap_or(true));
    // A browser that is refused gives up for good.
    let unsaid = if is_back { OnGap::Tell } else { OnGap::TellWithinEpoch };
    let begin = Begin {
        after,
        snapshot,
        // A browser names what it has seen, never what it expects.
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

/// What a watch is about, and what is told of it.
pub struct Scope {
    keys: follow::Scope,
    told: Told,
}

/// Appends an event as JSON if it is within the scope.
pub type Told = Box<dyn Fn(&mut Vec<u8>, &Event) -> bool + Send + Sync>;

impl Scope {
    /// Keys and their values.
    pub fn kv(selection: Selection) -> Self {
        let told = |out: &mut Vec<u8>, event: &Event| {
            frame::kv_event(out, event);
            true
        };
        Self::new(selection, follow::Snapshot::Records, Box::new(told))
    }

    /// Only what happens: there is nothing to show before.
    pub fn events(selection: Selection, told: Told) -> Self {
        Self::new(selection, follow::Snapshot::Nothing, told)
    }

    /// The objects of a family, however many, and however much each of them has.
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

/// What is told of the objects of a recipe: of one, or of those whose names start with `prefix`.
pub fn named(name: Option<String>, prefix: String) -> Told {
    Box::new(move |out, event| {
        let within = coracle_recipes::describe(event)
            .is_some_and(|it| name.as_ref().is_none_or(|n| *n == it.name) && it.name.starts_with(&prefix));
        within && frame::any_event(out, event)
    })
}

/// Open the stream; whether it may begin is decided before its first byte.
pub async fn open(call: Call, watching: Watching, scope: Scope) -> Answer {
    call.query.done()?;
    let Watching { begin, stream: asked } = watching;
    let Scope { keys, told } = scope;
    // Frames that depend on nothing but the selection are made once for all who watch it.
    let shares = matches!(keys.snapshot, follow::Snapshot::Records);
    let (revision, stream) = call.edge.follow(&call.plain(), keys, begin, asked.freshness).await?;
    let sse = asked.sse;
    let feed = Feed::new(call.edge.clone(), stream, &asked, told, shares);
    let pieces =
        futures::stream::unfold(feed, |mut feed| async move { feed.next().await.map(|bytes| (bytes, feed)) });
    Ok(frame::interruptible(sse, revision, pieces))
}
