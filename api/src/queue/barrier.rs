//! The configuration and status of barrier queues, which hold a generation of items until a condition is met.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::optional_fields;
use crate::{Instant, Span, Value};

/// A barrier queue's configuration: when a generation is released, and how it is delivered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueBarrier"))]
#[serde(deny_unknown_fields, default)]
pub struct Barrier {
    /// Whether all conditions must be met (the default), or any one of them.
    pub when: BarrierMode,
    /// Condition: the generation has this many items, 1 to 100,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Condition: the generation has an item for each of these IDs. At most 1000 IDs.
    #[serde(skip_serializing_if = "Names::is_empty")]
    pub contains: Names,
    /// Condition: the generation has no item with any of these IDs. At most 16 IDs.
    #[serde(skip_serializing_if = "Names::is_empty")]
    pub absent: Names,
    /// Condition: each of these signals has been sent with `open?signal=NAME`. At most 16 names.
    #[serde(skip_serializing_if = "Names::is_empty")]
    pub signals: Names,
    /// The time after the first item at which `on_deadline` applies, regardless of the conditions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Span>,
    /// What happens to the generation at the deadline. The default is `release`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_deadline: Option<OnDeadline>,
    /// How released items are delivered. The default is `work`.
    pub delivery: Delivery,
    /// Whether each item is delivered only after the previous one is finished.
    pub strict: bool,
    /// A message to deliver after the last item. With `{}`, its value is the item counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finalizer: Option<Finalizer>,
    /// What happens to the items of a broken generation. The default is `carry_over`.
    pub on_break: OnBreak,
    /// If set, only the holder of this claim may signal, open or break: `locks/NAME` or `elections/NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guard: Option<String>,
}

/// Whether a barrier queue releases a generation when `all` of its conditions are met, or `any` one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum BarrierMode {
    #[default]
    All,
    Any,
}

/// How the items of a released generation are delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueDelivery"))]
#[serde(rename_all = "snake_case")]
pub enum Delivery {
    /// Receivers share the items, one message at a time.
    #[default]
    Work,
    /// One receiver gets all items, with a single receipt.
    Batch,
    /// Each producer gets its own item back, with its ordinal.
    #[serde(rename = "self")]
    Own,
    /// Every receiver gets all items, until the next generation is released.
    Broadcast,
}

/// Whether to `release` or `break` a generation at its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueOnDeadline"))]
#[serde(rename_all = "snake_case")]
pub enum OnDeadline {
    Release,
    Break,
}

/// What happens to the items of a broken generation: they carry over, become dead letters, or are dropped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueOnBreak"))]
#[serde(rename_all = "snake_case")]
pub enum OnBreak {
    /// The items move to the next generation.
    #[default]
    CarryOver,
    DeadLetter,
    Drop,
}

/// A list of names. A request may also give a single name as a string.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueNames"))]
#[serde(from = "NamesWire")]
pub struct Names(pub Vec<String>);

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
enum NamesWire {
    One(String),
    Many(Vec<String>),
}

impl From<NamesWire> for Names {
    fn from(wire: NamesWire) -> Self {
        match wire {
            NamesWire::One(name) => Self(vec![name]),
            NamesWire::Many(names) => Self(names),
        }
    }
}

impl Names {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A message that is delivered after the last item of a generation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueFinalizer"))]
#[cfg_attr(feature = "schema", schemars(extend("examples" = [{"value": "reduce"}])))]
#[serde(into = "FinalizerWire", try_from = "FinalizerWire")]
pub struct Finalizer {
    /// The message's value. If `None`, the value is the item counts as JSON.
    pub value: Option<Value>,
}

#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
struct FinalizerWire {
    /// The value: a string for text, or embedded JSON for a JSON content type.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
    /// The value in base64, instead of `value`, if it cannot be represented as text or embedded JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The value's media type.
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
}

impl From<Finalizer> for FinalizerWire {
    fn from(finalizer: Finalizer) -> Self {
        let (value, value_base64, content_type) = optional_fields(finalizer.value.as_ref());
        Self { value, value_base64, content_type }
    }
}

impl TryFrom<FinalizerWire> for Finalizer {
    type Error = String;

    fn try_from(wire: FinalizerWire) -> Result<Self, String> {
        let FinalizerWire { value, value_base64, content_type } = wire;
        let value = Value::from_optional_fields((value, value_base64, content_type));
        Ok(Self { value: value.map_err(|error| error.to_string())? })
    }
}

/// A barrier queue's generation that is still collecting items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueFilling"))]
pub struct Filling {
    /// The generation's number, starting at 1.
    pub generation: u64,
    /// The number of items so far.
    pub items: u64,
    /// The progress toward `size`, such as `7/10`. Only present if `size` is a condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<String>,
    /// The first 100 IDs in `contains` that have not arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<Vec<String>>,
    /// The names in `signals` that have been signalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signalled: Option<Vec<String>>,
    /// When the first item arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Instant>,
    /// The time since the first item arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age: Option<Span>,
    /// When the deadline is reached. Absent if no deadline is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Instant>,
    /// If the items were carried over from a broken generation, the reason why it broke.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken: Option<String>,
}

/// A barrier queue's generation that has been released and is being delivered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueDraining"))]
pub struct Draining {
    /// The generation's number, starting at 1.
    pub generation: u64,
    /// The number of items at the release.
    pub size: u64,
    /// The number of items that are not finished.
    pub left: u64,
    /// The number of acknowledged items.
    pub acked: u64,
    /// The number of items that became dead letters.
    pub dead: u64,
    /// The number of items that were deleted, expired, or were lost with their producers.
    pub dropped: u64,
    /// What caused the release: `condition`, `open` or `deadline`.
    pub cause: String,
    /// When the generation was released.
    pub released: Instant,
    /// The revision at which it was released.
    pub revision: u64,
    /// True if all items are finished, but the finalizer is not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub finalizing: bool,
}
