//! The response of `GET /v1/history`, which lists past events.

use serde::{Deserialize, Serialize};

use crate::event::EventWire;
use crate::{EventInfo, Instant};

/// One page of past events, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct History {
    /// The matching events. A page can be short or empty and still have a `next_cursor`.
    pub items: Vec<HistoryEvent>,
    /// Pass this as `cursor` to continue with older events. It is absent at the beginning of the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// The node's revision when it began to read the page.
    pub revision: u64,
    /// The events of this and all earlier revisions are no longer retained.
    pub compact_revision: u64,
    /// The time of the oldest retained change, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Instant>,
    /// The number of stored events that the search covered, including internal ones and those of other objects.
    pub scanned: u64,
}

/// A past event. In JSON, `revision` and `time` are beside the fields of the event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "EventWire", try_from = "EventWire")]
#[non_exhaustive]
pub struct HistoryEvent {
    /// The revision of the change that the event is part of.
    pub revision: u64,
    /// When the change was made.
    pub time: Instant,
    /// The event. It has the `size` of a stored value instead of the value.
    pub event: EventInfo,
}

impl From<HistoryEvent> for EventWire {
    fn from(HistoryEvent { revision, time, event }: HistoryEvent) -> Self {
        let mut wire = Self::from(event);
        wire.revision = Some(revision);
        wire.time = Some(time);
        wire
    }
}

impl TryFrom<EventWire> for HistoryEvent {
    type Error = String;

    fn try_from(wire: EventWire) -> Result<Self, String> {
        let (revision, time) =
            wire.revision.zip(wire.time).ok_or("a past event needs a revision and a time")?;
        Ok(Self { revision, time, event: wire.try_into()? })
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for HistoryEvent {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "HistoryEvent".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let mut schema = EventWire::json_schema(generator);
        let fields = schema.ensure_object();
        fields.insert(
            "description".into(),
            "A past event, with the `size` of a stored value instead of the value.".into(),
        );
        fields["properties"]["revision"] = serde_json::json!({
            "description": "The revision of the change that the event is part of.", "type": "integer", "minimum": 0
        });
        fields["properties"]["time"] = generator.subschema_for::<Instant>().to_value();
        fields["required"] = serde_json::json!(["revision", "time", "family", "op"]);
        schema
    }
}
