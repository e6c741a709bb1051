//! Request and response bodies for barriers, which block participants until a gate opens or all have arrived.

use serde::{Deserialize, Serialize};

use crate::{Instant, SessionId, Span};

/// The type of a barrier. The default is `cyclic`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BarrierKind {
    /// Lets all participants pass while it is open.
    Gate,
    /// Releases its participants together once all have arrived, then starts a new generation.
    #[default]
    Cyclic,
    /// Makes its participants both start and finish together.
    Double,
}

/// A barrier's configuration without a TTL. [`NewBarrier`] also has the TTL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BarrierConfig {
    /// The type of barrier.
    pub kind: BarrierKind,
    /// The number of participants that must arrive. Omit it for a gate. With `members`, it is the number of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parties: Option<u64>,
    /// For a double barrier: whether a participant that arrives after all have entered waits for the next generation
    /// (true, the default) or joins the current one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exact: Option<bool>,
    /// For a cyclic barrier: the time after the first arrival at which the generation breaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// If not empty, only participants with these IDs may enter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
}

/// Body of `PUT /v1/barriers/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct NewBarrier {
    /// The type of barrier.
    pub kind: BarrierKind,
    /// The number of participants that must arrive. Omit it for a gate. With `members`, it is the number of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parties: Option<u64>,
    /// For a double barrier: whether a participant that arrives after all have entered waits for the next generation
    /// (true, the default) or joins the current one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exact: Option<bool>,
    /// For a cyclic barrier: the time after the first arrival at which the generation breaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// If not empty, only participants with these IDs may enter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The barrier is deleted this long after its last use: 1 second to 1 year. If absent, it exists until it is
    /// deleted explicitly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
}

impl From<BarrierConfig> for NewBarrier {
    fn from(config: BarrierConfig) -> Self {
        let BarrierConfig { kind, parties, exact, timeout, members } = config;
        Self { kind, parties, exact, timeout, members, ttl: None }
    }
}

/// The current state of a barrier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Barrier {
    /// The barrier's name.
    pub name: String,
    /// The type of barrier.
    pub kind: BarrierKind,
    /// Whether the gate is open. Only present for a gate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open: Option<bool>,
    /// The number of participants that must arrive. Absent for a gate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parties: Option<u64>,
    /// For a double barrier: whether a participant that arrives after all have entered waits for the next generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exact: Option<bool>,
    /// For a cyclic barrier: the time after the first arrival at which the generation breaks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Span>,
    /// The generation that is gathering or has entered. Generations count up from the revision at which the barrier was
    /// created.
    pub generation: u64,
    /// The number of waiting participants.
    pub waiting: u64,
    /// The number of participants inside the barrier.
    pub inside: u64,
    /// The number of participants that have left while others are still inside.
    pub leaving: u64,
    /// When the generation breaks for the waiting participants. Absent if no timeout is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaks: Option<Instant>,
    /// The first 100 participants: those inside, and those waiting in order of arrival.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub present: Vec<Party>,
    /// The first 100 declared members that have not arrived.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The barrier is deleted this long after its last use. Absent if it has no TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Span>,
}

/// A participant at a barrier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[doc(alias = "participant")]
pub struct Party {
    /// The participant's ID.
    pub id: String,
    /// The session that the participant is attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// When the participant arrived.
    pub since: Instant,
    /// True if the participant is inside the barrier, false if it is waiting.
    pub inside: bool,
}

/// Response to entering a barrier, sent once all participants have arrived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entered {
    /// The participant's ID.
    pub id: String,
    /// The generation. It is greater than all earlier ones, so it can be used as a fencing token.
    pub generation: u64,
    /// The participant's arrival order, starting at 0. Absent if it was requested too late to be known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The session that is inside the barrier. Absent for a cyclic barrier, which holds nothing after the release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Time until `session` expires unless it is renewed. Absent if there is no session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
}

/// Response (202) to entering a barrier while the participant is still waiting. Repeat the request, with `generation`
/// if it is present.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Entering {
    /// The participant's ID.
    pub id: String,
    /// The session that the participant is attached to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// Time until `session` expires unless it is renewed. Absent if there is no session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// The generation that the participant waits for, if any. Send it when repeating the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The participant's position in order of arrival, starting at 1.
    pub position: u64,
    /// The number of waiting participants.
    pub waiting: u64,
    /// The number of participants that must arrive.
    pub parties: u64,
    /// Declared members that have not arrived.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
}

/// Response to leaving a barrier. The status is 202 while other participants are inside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Leaving {
    /// The generation that the participant left. Absent if it was only waiting; its wait is then cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// The number of participants still inside.
    pub inside: u64,
}

/// The state of a gate after `open`, `close` or `await`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Gate {
    /// Whether the gate is open.
    pub open: bool,
    /// The revision of the response or of the change. Pass it as `after` to be notified of every later opening.
    pub revision: u64,
}
