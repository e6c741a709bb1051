//! Response bodies for leader elections.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::{exact_fields, response_fields};
use crate::{Instant, SessionId, Span, Value};

/// Response (200) to a campaign that won the election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Elected {
    /// The leader's session, which is the caller's.
    pub leader: SessionId,
    /// The same as `leader`, under the field name that other claims use. Older servers omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SessionId>,
    /// The fencing token of this term. It is greater than those of all earlier terms.
    pub token: u64,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
}

/// Response to a resignation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Resigned {
    /// The new leader's session, or null if there is no leader.
    pub leader: Option<SessionId>,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response of `GET /v1/elections/{name}`: the current state of an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Election {
    /// The election's name.
    pub name: String,
    /// The current leader, or null if there is none.
    pub leader: Option<Leader>,
    /// The waiting candidates, in order of succession.
    #[serde(default)]
    pub candidates: Vec<Candidate>,
    /// The total number of candidates. Only present if `candidates` is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
}

/// The leader of an election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "LeaderWire", try_from = "LeaderWire")]
pub struct Leader {
    /// The leader's session.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    pub owner: Option<String>,
    /// The fencing token of this term. It is greater than those of all earlier terms.
    pub token: u64,
    /// When the term began.
    pub since: Instant,
    /// The campaign's priority, 0 to 255. Candidates with a higher priority are elected first.
    pub priority: u8,
    /// The number of earlier leaders since the election was last idle.
    pub ordinal: u64,
    /// Time until the session expires. Absent if unknown.
    pub valid_for: Option<Span>,
    /// The value that the leader has published.
    pub value: Value,
}

/// A candidate that is waiting to become the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Candidate {
    /// The candidate's session.
    pub session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The campaign's priority, 0 to 255. Candidates with a higher priority are elected first.
    pub priority: u8,
    /// When the candidate started waiting.
    pub since: Instant,
    /// The position in the wait queue. Position 1 is next.
    pub position: u64,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct LeaderWire {
    /// The leader's session.
    session: SessionId,
    /// Free-form text with which the client identified itself, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    /// The fencing token of this term. It is greater than those of all earlier terms.
    token: u64,
    /// When the term began.
    since: Instant,
    /// The campaign's priority, 0 to 255. Candidates with a higher priority are elected first.
    #[serde(default)]
    priority: u8,
    /// The number of earlier leaders since the election was last idle.
    #[serde(default)]
    ordinal: u64,
    /// Time until the session expires. Absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    valid_for: Option<Span>,
    /// The value: a string for text, or embedded JSON for a JSON content type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The exact stored bytes in base64. Only present if `value` is JSON that was reformatted to fit on one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact_base64: Option<String>,
    /// The value's media type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
}

impl From<Leader> for LeaderWire {
    fn from(leader: Leader) -> Self {
        let Leader { session, owner, token, since, priority, ordinal, valid_for, value } = leader;
        let ((value, value_base64, content_type), exact_base64) = response_fields(Some(&value));
        Self {
            session,
            owner,
            token,
            since,
            priority,
            ordinal,
            valid_for,
            value,
            value_base64,
            exact_base64,
            content_type,
        }
    }
}

impl TryFrom<LeaderWire> for Leader {
    type Error = String;

    fn try_from(wire: LeaderWire) -> Result<Self, String> {
        let LeaderWire { session, owner, token, since, priority, ordinal, valid_for, .. } = wire;
        let members = exact_fields((wire.value, wire.value_base64, wire.content_type), wire.exact_base64);
        let value = Value::from_fields(members).map_err(|error| error.to_string())?;
        Ok(Self { session, owner, token, since, priority, ordinal, valid_for, value })
    }
}
