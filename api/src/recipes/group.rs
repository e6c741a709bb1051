//! Response bodies for groups, which track their members and divide work among them.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::{exact_fields, response_fields};
use crate::{Instant, SessionId, Span, Value};

/// Response of `GET /v1/groups/{name}`. All numbers are 0 for a group without members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Group {
    /// The group's name.
    pub name: String,
    /// The number of members.
    pub size: u64,
    /// The revision at which a member last joined or left. Two different divisions of the work never have the same
    /// view.
    pub view: u64,
    /// The members, sorted by ID. Absent in a list of groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<GroupMember>>,
}

/// One member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "MemberWire", try_from = "MemberWire")]
pub struct GroupMember {
    /// The member's ID.
    pub id: String,
    /// The session that the membership is attached to.
    pub session: SessionId,
    /// When the member joined.
    pub since: Instant,
    /// The progress that the member last reported, 0 to 100.
    pub progress: Option<u8>,
    /// The value that the member last published, when it joined or later.
    pub payload: Value,
    /// The slots assigned to the member. Only present if the request had `slots=N`.
    pub slots: Option<Vec<u64>>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
struct MemberWire {
    /// The member's ID.
    id: String,
    /// The session that the membership is attached to.
    session: SessionId,
    /// When the member joined.
    since: Instant,
    /// The progress that the member last reported, 0 to 100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    progress: Option<u8>,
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
    /// The slots assigned to the member. Only present if the request had `slots=N`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slots: Option<Vec<u64>>,
}

impl From<GroupMember> for MemberWire {
    fn from(member: GroupMember) -> Self {
        let GroupMember { id, session, since, progress, payload, slots } = member;
        let ((value, value_base64, content_type), exact_base64) = response_fields(Some(&payload));
        Self { id, session, since, progress, value, value_base64, exact_base64, content_type, slots }
    }
}

impl TryFrom<MemberWire> for GroupMember {
    type Error = String;

    fn try_from(wire: MemberWire) -> Result<Self, String> {
        let MemberWire {
            id,
            session,
            since,
            progress,
            value,
            value_base64,
            exact_base64,
            content_type,
            slots,
        } = wire;
        let payload = Value::from_fields(exact_fields((value, value_base64, content_type), exact_base64))
            .map_err(|e| e.to_string())?;
        Ok(Self { id, session, since, progress, payload, slots })
    }
}

/// Response to joining a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Joined {
    /// The member's ID.
    pub id: String,
    /// The session that the membership is attached to.
    pub session: SessionId,
    /// Time until the session expires unless it is renewed, counted from when the request was sent.
    pub valid_for: Span,
    /// The number of members.
    pub size: u64,
    /// The revision at which a member last joined or left. Two different divisions of the work never have the same
    /// view.
    pub view: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}

/// Response to leaving a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Left {
    /// The number of members removed: 0 if the member was not in the group.
    pub deleted: u64,
    /// The number of members.
    pub size: u64,
    /// The revision at which a member last joined or left. Two different divisions of the work never have the same
    /// view.
    pub view: u64,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
