//! The frames of watch streams. Each is sent as one line of JSON (NDJSON) or as one server-sent event.

use serde::{Deserialize, Serialize};

use crate::{Entry, EventInfo, Instant, Problem};

/// Why the server ends a stream. In every case, resume on another node after the last revision received.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = add_later_reasons))]
#[serde(rename_all = "snake_case")]
pub enum ByeReason {
    /// The node is shutting down.
    Shutdown,
    /// The number of frames requested with `limit` has been sent.
    Limit,
    /// The node has lost contact with its cluster.
    NoLeader,
    #[serde(other)]
    #[cfg_attr(feature = "schema", schemars(skip))]
    Other,
}

/// Documents the reasons that the frozen enum reads as [`ByeReason::Other`].
#[cfg(feature = "schema")]
fn add_later_reasons(schema: &mut schemars::Schema) {
    if let Some(serde_json::Value::Array(choices)) = schema.get_mut("oneOf") {
        choices.push(serde_json::json!({
            "description": "The cluster retains the next changes, but this node cannot read them now.",
            "type": "string",
            "const": "history_unavailable",
        }));
    }
}

/// One frame of a watch. `I` is the item type of the watched resource, such as [`Entry`] or [`crate::Lock`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum WatchFrame<I = Entry> {
    /// The state at `revision`. A large snapshot is split into frames, of which all but the last have `more` set.
    #[non_exhaustive]
    Snapshot { revision: u64, items: Vec<I>, more: bool },
    /// The watch has caught up. Later frames are live changes.
    #[non_exhaustive]
    Synced { revision: u64 },
    /// All changes of one revision to the watched objects. A revision is never split across frames.
    #[non_exhaustive]
    Change { revision: u64, time: Instant, events: Vec<EventInfo> },
    /// There are no further changes up to `revision`.
    #[non_exhaustive]
    Progress { revision: u64 },
    /// The changes after `from`, up to and including `to`, have been compacted. A snapshot follows.
    #[non_exhaustive]
    Gap { from: u64, to: u64 },
    /// The stream ends because the client read too slowly. Resume after `revision`.
    #[non_exhaustive]
    Lagged { revision: u64 },
    /// The server ends the stream. Resume after `revision`.
    #[non_exhaustive]
    Bye { reason: ByeReason, revision: u64 },
    /// The stream ends with an error.
    #[non_exhaustive]
    Error { problem: Problem },
    /// A frame type that this version does not know. Ignore it.
    #[non_exhaustive]
    Other { kind: String },
}

impl<I> WatchFrame<I> {
    /// Returns the value of the JSON field `type`, which is also the name of the server-sent event.
    #[must_use]
    pub fn kind(&self) -> &str {
        match self {
            Self::Snapshot { .. } => "snapshot",
            Self::Synced { .. } => "synced",
            Self::Change { .. } => "change",
            Self::Progress { .. } => "progress",
            Self::Gap { .. } => "gap",
            Self::Lagged { .. } => "lagged",
            Self::Bye { .. } => "bye",
            Self::Error { .. } => "error",
            Self::Other { kind } => kind,
        }
    }

    /// Returns the revision after which to resume once this frame is processed. An incomplete snapshot has none.
    #[must_use]
    pub fn resume_after(&self) -> Option<u64> {
        match self {
            Self::Snapshot { revision, more: false, .. }
            | Self::Synced { revision }
            | Self::Change { revision, .. }
            | Self::Progress { revision }
            | Self::Lagged { revision }
            | Self::Bye { revision, .. } => Some(*revision),
            Self::Snapshot { .. } | Self::Gap { .. } | Self::Error { .. } | Self::Other { .. } => None,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct FrameWire<I> {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    time: Option<Instant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    events: Option<Vec<EventInfo>>,
    #[serde(default = "no_items", skip_serializing_if = "Option::is_none")]
    items: Option<Vec<I>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    more: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    from: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    to: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<ByeReason>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    problem: Option<Problem>,
}

// A plain `#[serde(default)]` would require `I: Default`.
fn no_items<I>() -> Option<Vec<I>> {
    None
}

impl<I: Serialize + Clone> Serialize for WatchFrame<I> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut wire = FrameWire {
            kind: self.kind().to_owned(),
            revision: None,
            time: None,
            events: None,
            items: None,
            more: None,
            from: None,
            to: None,
            reason: None,
            problem: None,
        };

        match self.clone() {
            Self::Snapshot { revision, items, more } => {
                wire.revision = Some(revision);
                wire.items = Some(items);
                wire.more = more.then_some(true);
            }
            Self::Change { revision, time, events } => {
                wire.revision = Some(revision);
                wire.time = Some(time);
                wire.events = Some(events);
            }
            Self::Synced { revision } | Self::Progress { revision } | Self::Lagged { revision } => {
                wire.revision = Some(revision);
            }
            Self::Gap { from, to } => {
                wire.from = Some(from);
                wire.to = Some(to);
            }
            Self::Bye { reason, revision } => {
                wire.reason = Some(reason);
                wire.revision = Some(revision);
            }
            Self::Error { problem } => wire.problem = Some(problem),
            Self::Other { .. } => {}
        }

        wire.serialize(serializer)
    }
}

impl<'de, I: Deserialize<'de>> Deserialize<'de> for WatchFrame<I> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        use serde::de::Error as _;

        let wire = FrameWire::<I>::deserialize(deserializer)?;
        let revision = wire.revision.ok_or_else(|| D::Error::missing_field("revision"));
        Ok(match wire.kind.as_str() {
            "snapshot" => Self::Snapshot {
                revision: revision?,
                items: wire.items.unwrap_or_default(),
                more: wire.more.unwrap_or(false),
            },
            "synced" => Self::Synced { revision: revision? },
            "change" => Self::Change {
                revision: revision?,
                time: wire.time.unwrap_or_else(|| Instant::from_unix_ms(0)),
                events: wire.events.ok_or_else(|| D::Error::missing_field("events"))?,
            },
            "progress" => Self::Progress { revision: revision? },
            "gap" => Self::Gap {
                from: wire.from.ok_or_else(|| D::Error::missing_field("from"))?,
                to: wire.to.ok_or_else(|| D::Error::missing_field("to"))?,
            },
            "lagged" => Self::Lagged { revision: revision? },
            "bye" => Self::Bye { reason: wire.reason.unwrap_or(ByeReason::Other), revision: revision? },
            "error" => {
                Self::Error { problem: wire.problem.ok_or_else(|| D::Error::missing_field("problem"))? }
            }
            _ => Self::Other { kind: wire.kind },
        })
    }
}
