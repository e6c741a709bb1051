//! Keeps the superseded types for events and watch frames.

use serde::{Deserialize, Serialize};

use super::same_schema;
use crate::event::EventWire;
use crate::event::event_info_fields;
use crate::{
    ByeReason, Entry, EventInfo, Instant, Key, Mode, Problem, Progress, SessionId, SessionState, Value,
    WatchFrame,
};

event_info_fields!({
    /// Superseded by `EventInfo`.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(into = "EventWire", try_from = "EventWire")]
    pub struct Event
});
same_schema!(Event, crate::EventInfo);

event_info_fields!(widen Event => EventInfo);
event_info_fields!(narrow EventInfo => Event);

impl From<Event> for EventWire {
    fn from(event: Event) -> Self {
        EventInfo::from(event).into()
    }
}

impl TryFrom<EventWire> for Event {
    type Error = String;

    fn try_from(wire: EventWire) -> Result<Self, String> {
        EventInfo::try_from(wire).map(Self::from)
    }
}

/// Superseded by `WatchFrame`.
#[derive(Debug, Clone, PartialEq)]
pub enum Frame<I = Entry> {
    Snapshot { revision: u64, items: Vec<I>, more: bool },
    Synced { revision: u64 },
    Change { revision: u64, time: Instant, events: Vec<Event> },
    Progress { revision: u64 },
    Gap { from: u64, to: u64 },
    Lagged { revision: u64 },
    Bye { reason: ByeReason, revision: u64 },
    Error { problem: Problem },
    Other { kind: String },
}

same_schema!(Frame<I>, WatchFrame<I>);

impl<I> Frame<I> {
    /// Returns the value of the JSON field `type`, which is also the name of the server-sent event.
    #[must_use]
    pub fn kind(&self) -> &str {
        match self {
            Frame::Snapshot { .. } => "snapshot",
            Frame::Synced { .. } => "synced",
            Frame::Change { .. } => "change",
            Frame::Progress { .. } => "progress",
            Frame::Gap { .. } => "gap",
            Frame::Lagged { .. } => "lagged",
            Frame::Bye { .. } => "bye",
            Frame::Error { .. } => "error",
            Frame::Other { kind } => kind,
        }
    }

    /// Returns the revision after which to resume once this frame is processed. An incomplete snapshot has none.
    #[must_use]
    pub fn resume_after(&self) -> Option<u64> {
        match self {
            Frame::Snapshot { revision, more: false, .. }
            | Frame::Synced { revision }
            | Frame::Change { revision, .. }
            | Frame::Progress { revision }
            | Frame::Lagged { revision }
            | Frame::Bye { revision, .. } => Some(*revision),
            Frame::Snapshot { .. } | Frame::Gap { .. } | Frame::Error { .. } | Frame::Other { .. } => None,
        }
    }
}

impl<I: Serialize + Clone> Serialize for Frame<I> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WatchFrame::from(self.clone()).serialize(serializer)
    }
}

impl<'de, I: Deserialize<'de>> Deserialize<'de> for Frame<I> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        WatchFrame::deserialize(deserializer).map(Self::from)
    }
}

impl<I> From<WatchFrame<I>> for Frame<I> {
    fn from(frame: WatchFrame<I>) -> Self {
        match frame {
            WatchFrame::Change { revision, time, events } => {
                Self::Change { revision, time, events: events.into_iter().map(Into::into).collect() }
            }
            WatchFrame::Snapshot { revision, items, more } => Self::Snapshot { revision, items, more },
            WatchFrame::Synced { revision } => Self::Synced { revision },
            WatchFrame::Progress { revision } => Self::Progress { revision },
            WatchFrame::Gap { from, to } => Self::Gap { from, to },
            WatchFrame::Lagged { revision } => Self::Lagged { revision },
            WatchFrame::Bye { reason, revision } => Self::Bye { reason, revision },
            WatchFrame::Error { problem } => Self::Error { problem },
            WatchFrame::Other { kind } => Self::Other { kind },
        }
    }
}

impl<I> From<Frame<I>> for WatchFrame<I> {
    fn from(frame: Frame<I>) -> Self {
        match frame {
            Frame::Change { revision, time, events } => {
                Self::Change { revision, time, events: events.into_iter().map(Into::into).collect() }
            }
            Frame::Snapshot { revision, items, more } => Self::Snapshot { revision, items, more },
            Frame::Synced { revision } => Self::Synced { revision },
            Frame::Progress { revision } => Self::Progress { revision },
            Frame::Gap { from, to } => Self::Gap { from, to },
            Frame::Lagged { revision } => Self::Lagged { revision },
            Frame::Bye { reason, revision } => Self::Bye { reason, revision },
            Frame::Error { problem } => Self::Error { problem },
            Frame::Other { kind } => Self::Other { kind },
        }
    }
}
