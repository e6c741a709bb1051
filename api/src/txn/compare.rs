//! The comparisons that select which branch of a transaction runs.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Key, SessionId, Value};

/// One comparison in a transaction. It checks a `key`, a `held` claim, a `session` or a `counter`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(extend("examples" = [{"key": "a", "exists": true}])))]
#[serde(into = "CompareWire", try_from = "CompareWire")]
pub enum Compare {
    /// Checks a key: `{"key":"stock/7","value":"3"}`.
    Key { key: Key, condition: Condition },
    /// Checks that the grant with this fencing token is still held: `{"held":"locks/deploy","token":811}`.
    Held { claim: String, token: u64 },
    /// Checks that a session is alive: `{"session":"7587d8aa00000001"}`.
    Session { session: SessionId },
    /// Checks a counter, which is 0 if it was never written: `{"counter":"sold","value":3,"is":"less"}`.
    Counter { counter: String, is: Comparison, value: i64 },
}

/// The property of a key that a comparison checks. A key that does not exist has revisions and version 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    Exists(bool),
    CreateRevision(u64),
    ModRevision(u64),
    Version(u64),
    /// The value has exactly these bytes. Content types are not compared.
    Value(Bytes),
    /// Applies another operator than equality. For example, `{"key":"a","version":3,"is":"greater"}` requires a version
    /// above 3. It cannot wrap [`Condition::Exists`].
    Is(Comparison, Box<Condition>),
}

/// A comparison operator, with the stored value on the left and the given value on the right.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Comparison {
    #[default]
    Equal,
    NotEqual,
    Less,
    Greater,
}

#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
struct CompareWire {
    /// The key to check. Also give exactly one of `exists`, `create_revision`, `mod_revision`, `version` and `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    /// The key in base64, instead of `key`, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// Whether the key must exist or must not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    exists: Option<bool>,
    /// The creation revision to compare with. It is 0 for a key that does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    create_revision: Option<u64>,
    /// The modification revision to compare with. It is 0 for a key that does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    mod_revision: Option<u64>,
    /// The version to compare with. It is 0 for a key that does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// The value to compare a key with, or the integer to compare a counter with.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// Determines how `value` is decoded. Content types themselves are not compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    /// The comparison operator, `equal` by default. Not allowed with `exists`, `held` or `session`.
    #[serde(skip_serializing_if = "Option::is_none")]
    is: Option<Comparison>,
    /// The claim that must still be held, such as `locks/deploy`. Requires `token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    held: Option<String>,
    /// The fencing token of the `held` claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    /// The session that must be alive.
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<SessionId>,
    /// The name of the counter to compare with `value`. A counter that was never written is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    counter: Option<String>,
}

impl From<Compare> for CompareWire {
    fn from(compare: Compare) -> Self {
        let mut wire = Self::default();
        match compare {
            Compare::Held { claim, token } => {
                wire.held = Some(claim);
                wire.token = Some(token);
            }
            Compare::Session { session } => wire.session = Some(session),
            Compare::Counter { counter, is, value } => {
                wire.counter = Some(counter);
                wire.is = (is != Comparison::Equal).then_some(is);
                wire.value = RawValue::from_string(value.to_string()).ok();
            }
            Compare::Key { key, condition } => {
                (wire.key, wire.key_base64) = key.to_fields();
                let mut condition = condition;
                while let Condition::Is(is, of) = condition {
                    wire.is = Some(is);
                    condition = *of;
                }

                match condition {
                    Condition::Is(..) => {}
                    Condition::Exists(exists) => wire.exists = Some(exists),
                    Condition::CreateRevision(revision) => wire.create_revision = Some(revision),
                    Condition::ModRevision(revision) => wire.mod_revision = Some(revision),
                    Condition::Version(version) => wire.version = Some(version),
                    Condition::Value(bytes) => {
                        (wire.value, wire.value_base64, _) = Value::untyped(bytes).to_fields();
                    }
                }
            }
        }
        wire
    }
}

impl CompareWire {
    fn into_counter_compare(self) -> Result<Compare, String> {
        let Self { counter: Some(counter), value: Some(value), is, .. } = self else {
            return Err("a compare of a counter needs value".to_owned());
        };
        let strays = [
            self.key.is_some() || self.key_base64.is_some(),
            self.exists.is_some() || self.version.is_some(),
            self.create_revision.is_some() || self.mod_revision.is_some(),
            self.value_base64.is_some() || self.content_type.is_some(),
            self.held.is_some() || self.token.is_some() || self.session.is_some(),
        ];
        if strays.contains(&true) {
            return Err("a compare of a counter takes counter, value and is".to_owned());
        }
        let value = value.get();
        let value =
            value.parse().map_err(|_| format!("a counter's value must be an integer: value={value}"))?;
        Ok(Compare::Counter { counter, is: is.unwrap_or_default(), value })
    }
}

impl TryFrom<CompareWire> for Compare {
    type Error = String;

    fn try_from(wire: CompareWire) -> Result<Self, String> {
        if wire.counter.is_some() {
            return wire.into_counter_compare();
        }

        let CompareWire { key, key_base64, held, token, session, .. } = wire;
        let has_stray = wire.content_type.is_some() || wire.is.is_some();
        let bytes = Value::from_optional_fields((wire.value, wire.value_base64, wire.content_type))
            .map_err(|error| error.to_string())?
            .map(|value| value.bytes);
        let mut conditions: Vec<Condition> = [
            wire.exists.map(Condition::Exists),
            wire.create_revision.map(Condition::CreateRevision),
            wire.mod_revision.map(Condition::ModRevision),
            wire.version.map(Condition::Version),
            bytes.map(Condition::Value),
        ]
        .into_iter()
        .flatten()
        .collect();

        match (Key::from_fields(key, key_base64)?, held, token, session, conditions.pop()) {
            (Some(key), None, None, None, Some(condition)) if conditions.is_empty() => {
                let condition = match (wire.is, condition) {
                    (None, condition) => condition,
                    (Some(_), Condition::Exists(_)) => {
                        return Err("`is` cannot be combined with `exists`".to_owned());
                    }
                    (Some(is), condition) => Condition::Is(is, Box::new(condition)),
                };
                Ok(Self::Key { key, condition })
            }
            (Some(_), None, None, None, _) => Err("a compare of a key takes exactly one of exists, \
                                                   create_revision, mod_revision, version, value"
                .to_owned()),
            (None, Some(claim), Some(token), None, None) if !has_stray => Ok(Self::Held { claim, token }),
            (None, None, None, Some(session), None) if !has_stray => Ok(Self::Session { session }),
            _ => {
                Err("a compare must be {key and one condition}, {held, token}, {session} or {counter, value}"
                    .to_owned())
            }
        }
    }
}
