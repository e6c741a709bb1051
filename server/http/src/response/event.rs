//! Serializes events, for streams and for the history.

use coracle_app::resources::history::SessionTransition;
use coracle_app::resources::history::attribution::Attribution;
use coracle_recipes::{EventDescription, EventDetails, counter, election, group};
use coracle_store::{Cause, Change, ContentType, Event, ResourceType, SessionId, session};

use crate::response::{json, wire};

/// How an event reports a stored value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventValues {
    Whole,
    SizeOnly,
}

impl EventValues {
    fn append(self, out: &mut Vec<u8>, value: &[u8], content_type: &ContentType) {
        match self {
            Self::Whole => json::typed_value_fields(out, value, content_type),
            Self::SizeOnly => json::number_field(out, "size", value.len() as u64),
        }
    }
}

/// Appends the event of a plain key.
pub fn kv_event(out: &mut Vec<u8>, event: &Event) {
    key_event(out, event, EventValues::Whole);
}

fn key_event(out: &mut Vec<u8>, event: &Event, values: EventValues) {
    let op = if event.record.is_some() { "put" } else { "delete" };
    out.extend_from_slice(b"{\"family\":\"kv\",\"op\":\"");
    out.extend_from_slice(op.as_bytes());
    out.extend_from_slice(b"\",");
    json::bytes_field(out, "key", event.key.name());

    if let Some(record) = &event.record {
        values.append(out, &record.value, &record.content_type);
        json::number_field(out, "version", record.version);
    }
    if let Some(previous) = &event.previous {
        json::number_field(out, "previous_revision", previous.mod_revision.0);
    } else {
        out.extend_from_slice(b",\"create\":true");
    }

    json::optional_field(out, "cause", wire::cause(event.cause));
    json::session_field(out, event.record.as_ref().and_then(|it| it.session()));
    json::deadline_field(out, event.record.as_ref().and_then(|it| it.deadline()));
    out.push(b'}');
}

fn session_event(out: &mut Vec<u8>, event: &Event, id: SessionId) {
    let SessionTransition { op, before: was, after: is } = SessionTransition::of(event);
    let family = "sessions";
    let name = id.to_string();
    named_event(
        out,
        event,
        &EventDescription { family, op, name, item: None, session: Some(id), token: None },
    );

    // Reopen the object to append the fields that are specific to sessions.
    out.pop();
    if let Some(session) = is.as_ref().or(was.as_ref()).filter(|session| !session.name.is_empty()) {
        json::string_field(out, "owner", &session.name);
    }
    if let Some(session) = is {
        json::field(out, "state");
        json::to_json(out, &wire::session_state(&session));
        if let Some(progress) = wire::progress(&session) {
            json::field(out, "progress");
            json::to_json(out, &progress);
        }
    }
    out.push(b'}');
}

/// Appends an event of any resource type. Returns false for internal events, which clients do not see.
pub fn any_event(out: &mut Vec<u8>, event: &Event) -> bool {
    any_event_with(out, event, EventValues::Whole)
}

/// Like [`any_event`], with a choice of how to report values.
pub fn any_event_with(out: &mut Vec<u8>, event: &Event, values: EventValues) -> bool {
    match event.key.resource_type() {
        ResourceType::KV => key_event(out, event, values),
        ResourceType::SESSION => match session::id_of(&event.key) {
            Some(id) => session_event(out, event, id),
            None => return false,
        },
        _ => match coracle_recipes::describe(event) {
            Some(described) => {
                named_event(out, event, &described);
                append_value(out, event, values);
            }
            None => return false,
        },
    }
    true
}

/// Adds the value to an event whose object has one: a counter's number, or the value of a group member or election
/// leader.
fn append_value(out: &mut Vec<u8>, event: &Event, values: EventValues) {
    if event.record.is_none() {
        return;
    }
    out.pop();
    match event.key.resource_type() {
        counter::RESOURCE_TYPE => {
            json::field(out, "value");
            json::to_json(out, &counter::values(event).0);
        }
        group::RESOURCE_TYPE => {
            if let Some(group::Member { payload, content_type, .. }) = group::member_after(event) {
                values.append(out, &payload, &content_type);
            }
        }
        election::RESOURCE_TYPE => {
            if let Some(Some(leader)) = election::leader_after(event) {
                json::number_field(out, "priority", u64::from(leader.candidacy.priority));
                values.append(out, &leader.candidacy.value, &leader.candidacy.content_type);
            }
        }
        _ => {}
    }
    out.push(b'}');
}

/// Appends the event of a recipe's object.
pub fn named_event(out: &mut Vec<u8>, event: &Event, described: &EventDescription) {
    let EventDescription { family, op, name, item, session, token } = described;
    out.extend_from_slice(b"{\"family\":");
    json::string(out, family);
    json::string_field(out, "op", op);
    json::string_field(out, "name", name);
    json::optional_field(out, "item", item.as_deref());
    json::optional_field(out, "cause", wire::cause(event.cause));
    json::session_field(out, *session);
    if let Some(token) = token {
        json::number_field(out, "token", token.0);
    }
    out.push(b'}');
}

/// Adds the author, cause and other details of the event at `index` in `change` to the JSON object at the end of `out`.
pub fn add_details(out: &mut Vec<u8>, attribution: &Attribution, change: &Change, index: usize) {
    let EventDetails { cause, reason, owner, status, origin } = attribution.details(change, index);
    // The store's own cause has been written already.
    let cause = cause.filter(|_| change.events[index].cause == Cause::Command);
    let principal = attribution.author(change, index).map(|author| &*author.0);
    out.pop();
    json::optional_field(out, "cause", cause);
    json::optional_field(out, "owner", owner.as_deref());
    json::optional_field(out, "principal", principal);
    json::optional_field(out, "reason", reason.as_deref());
    if let Some(status) = status {
        json::field(out, "status");
        json::to_json(out, &wire::instance_status(status));
    }
    if let Some(origin) = origin {
        json::field(out, "origin");
        json::to_json(out, &wire::message_origin(origin));
    }
    out.push(b'}');
    if let Some(trace) = &change.trace {
        json::add_traceparent(out, &wire::traceparent(**trace));
    }
}
