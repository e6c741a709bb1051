//! Handlers that list, read and watch a queue's messages without receiving them, and that delete a single message.

use coracle_api::Problem;
use coracle_app::look::{self, Many};
use coracle_app::queue::{self as app, MessageRead, Messages, QUEUES};
use coracle_recipes::queue::{self, Found, MessageId, State};
use coracle_recipes::{Described, describe};
use coracle_store::access::Verb;
use coracle_store::{Event, Selection, View};
use http::StatusCode;
use serde::{Serialize, Serializer};

use super::{body, receipt};
use crate::ask::call::Call;
use crate::forms::list::Listing;
use crate::forms::objects::NAME;
use crate::forms::watch;
use crate::say::problem::{Answer, Refused, bad_query};
use crate::say::{frame, json, respond};

/// Index of the ID segment in `/v1/queues/{name}/messages/{id}`.
const ID: usize = 4;

const STATES: [(&str, Option<State>); 6] = [
    ("ready", Some(State::Ready)),
    ("blocked", Some(State::Blocked)),
    ("delayed", Some(State::Delayed)),
    ("in_flight", Some(State::InFlight)),
    ("held", Some(State::Held)),
    // Selects all messages of the dead-letter queue.
    ("dead", None),
];

/// `GET /v1/queues/{q}/messages`
pub async fn messages(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let words = STATES.map(|(word, state)| (word, (word, state)));
    let asked = call.query.word("state", &words)?;
    let generation = call.query.number("generation", 1..=u64::MAX)?;
    if asked.is_some() && generation.is_some() {
        return Err(bad_query("generation", "cannot be combined with state"));
    }
    let (word, state) = asked.unwrap_or_default();
    let watching = watch::asked(&mut call)?;
    let queue = if word == "dead" {
        app::dead_letters(&call.edge, &call.plain(), &name).await?
    } else {
        name.clone()
    };
    call.demand(|| Verb::Read.on(coracle_recipes::rights::object(queue::FAMILY, &queue))).await?;
    let wanted = Messages { queue, state, generation };
    let selection = QUEUES.selection(&wanted.queue)?;
    if let Some(watching) = watching {
        wanted.may_be_followed(&call.edge, &call.plain()).await?;
        let told: watch::Told = if word == "dead" {
            Box::new(dead_letter)
        } else {
            Box::new(move |out, event| tell(out, event, state))
        };
        let scope = watch::Scope::family(selection, wanted.many(Seen), told);
        return watch::open(call, watching, scope).await;
    }
    let number = generation.map(u64::to_be_bytes).unwrap_or_default();
    let listing = Listing::of(&mut call, &[b"messages", name.as_bytes(), word.as_bytes(), &number])?;
    if let Some(unchanged) = listing.ready(&mut call, selection).await? {
        return Ok(unchanged);
    }
    Ok(listing.page(&call, &wanted.many(Seen)).await?.answer())
}

fn id(call: &Call) -> Answer<MessageId> {
    let raw = call.uri.path().split('/').nth(ID + 1).unwrap_or_default();
    raw.parse()
        .map_err(|()| Refused::from(Problem::invalid("path", "id", "must be a message ID, such as 812-0")))
}

/// `GET /v1/queues/{q}/messages/{id}`
pub async fn message(mut call: Call) -> Answer {
    let (name, id) = (call.name(NAME)?, id(&call)?);
    let selection = QUEUES.selection(&name)?;
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, following(selection, name, id)).await;
    }
    if let Some(revision) = call.ready(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let MessageRead { item, receipt, revision } = app::read_message(&call.edge, &name, id)?;
    let mut body = body::item(&item);
    body.receipt = receipt.as_ref().map(receipt::text);
    Ok(respond::json(StatusCode::OK, revision, &body))
}

/// `DELETE /v1/queues/{q}/messages/{id}`
pub async fn remove(mut call: Call) -> Answer {
    let (name, id) = (call.name(NAME)?, id(&call)?);
    let caller = call.changes().await?;
    let done = app::remove(&call.edge, caller, &name, id).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::deleted(&done)))
}

/// Builds the watch scope for one message, whose events report what happens to it.
fn following(selection: Selection, name: String, id: MessageId) -> watch::Scope {
    let show = move |view: View<'_>, _: &str| queue::find(view, &name, id).map(Seen);
    let item = id.to_string();
    let message = Many { names: look::only(item.clone()), show, whole: None };
    let told = move |out: &mut Vec<u8>, event: &Event| {
        describe(event).is_some_and(|it| it.item.as_ref() == Some(&item)) && tell(out, event, None)
    };
    watch::Scope::family(selection, message, Box::new(told))
}

/// A message that is decoded only during serialization, after the state lock has been released.
struct Seen(Found);

impl Serialize for Seen {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        body::item(&self.0.read()).serialize(serializer)
    }
}

/// Appends an event of the dead-letter queue. `sent` is followed by `entered` and `removed` by `left`, as in watches of
/// other states.
fn dead_letter(out: &mut Vec<u8>, event: &Event) -> bool {
    if !tell(out, event, None) {
        return false;
    }
    let Some(described) = describe(event) else { return true };
    let op = match described.op {
        "sent" => "entered",
        "removed" => "left",
        _ => return true,
    };
    out.push(b',');
    frame::named_event(out, event, &Described { op, ..described });
    true
}

/// Appends a message event. Without `state`, every event is written, and that of a new message includes its value. With
/// `state`, only the events of messages that enter or leave it are written.
fn tell(out: &mut Vec<u8>, event: &Event, state: Option<State>) -> bool {
    let Some(state) = state else {
        if !queue::of_messages(event) || !frame::any_event(out, event) {
            return false;
        }
        if let (Some(value), Some(record)) = (queue::said(event), event.record.as_deref()) {
            out.pop();
            json::typed_members(out, value.as_bytes(), &record.content_type);
            out.push(b'}');
        }
        return true;
    };
    match queue::moved(event) {
        Some((described, of)) if of == state => {
            frame::named_event(out, event, &described);
            true
        }
        _ => false,
    }
}
