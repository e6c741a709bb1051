//! Request and response bodies for schedules.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::types::value::optional_fields;
use crate::{Instant, Span, Value};

/// Body of `PUT /v1/schedules/{name}`. It needs exactly one of `cron`, `every` and `at`. Absent fields take their defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ScheduleConfig {
    /// A cron expression with five fields, or with six that start with the second, or a name such as `@daily`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The IANA time zone of `cron`, such as `Europe/Berlin`. The default is `UTC`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// An interval of 1 second to 366 days. The schedule is due at its multiples since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<Span>,
    /// A single time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Instant>,
    /// The queue that gets the messages. Without `queue` and `topic`, it is the schedule's name followed by `.runs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The topic that gets the messages, instead of a queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The message to send, of at most 64 KiB. It is empty by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<ScheduleMessage>,
    /// What happens while the previous run is still active. The default is `skip`. A topic supports only `allow`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_overlap: Option<ScheduleOverlap>,
    /// Which of the times that could not fire within `grace` still fire. The default is `last`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<ScheduleCatchUp>,
    /// The most times that `catch_up=all` fires: 1 to 100, default 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up_limit: Option<u32>,
    /// How late a time can be and still fire regardless of `catch_up`: 1 second to 24 hours, default 1 minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace: Option<Span>,
    /// Each time fires later by a pseudo-random duration below this: up to 24 hours and the time between two runs, default 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<Span>,
    /// A run that no worker has started this long after its time and jitter is missed: 1 second to 366 days. It needs a
    /// queue. By default, a run waits for as long as the queue retains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starting_deadline: Option<Span>,
    /// The number of failed attempts after which a run fails: 1 to 1,000. It needs a queue. The default is the queue's
    /// `max_deliveries`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u32>,
    /// The priority of its messages: 0 to 9. It applies once the queue is configured as a priority queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
}

/// What a due time does while an earlier message of its schedule is still waiting or in flight.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScheduleOverlap {
    /// It sends no message, and is counted as skipped.
    #[default]
    Skip,
    /// Its message is delivered after the earlier ones have ended.
    Queue,
    /// Its message can be delivered at once.
    Allow,
}

/// Which times still fire after they are more than `grace` late. The others are counted as missed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScheduleCatchUp {
    /// The last one, unless a later time is due anyway.
    #[default]
    Last,
    /// The last ones, up to `catch_up_limit`.
    All,
    /// None of them.
    None,
}

/// The message that a schedule sends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(into = "MessageWire", try_from = "MessageWire")]
#[non_exhaustive]
pub struct ScheduleMessage {
    pub value: Value,
}

#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
struct MessageWire {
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

impl From<Value> for ScheduleMessage {
    fn from(value: Value) -> Self {
        Self { value }
    }
}

impl From<ScheduleMessage> for MessageWire {
    fn from(message: ScheduleMessage) -> Self {
        let (value, value_base64, content_type) = optional_fields(Some(&message.value));
        Self { value, value_base64, content_type }
    }
}

impl TryFrom<MessageWire> for ScheduleMessage {
    type Error = String;

    fn try_from(MessageWire { value, value_base64, content_type }: MessageWire) -> Result<Self, String> {
        Value::from_fields((value, value_base64, content_type))
            .map(Self::from)
            .map_err(|error| error.to_string())
    }
}

/// Response of `GET /v1/schedules/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Schedule {
    /// The schedule's name.
    pub name: String,
    /// The effective configuration, including defaults.
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub config: ScheduleConfig,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// The next five due times, without jitter. Empty while the schedule is paused, and after its last time.
    pub next: Vec<Instant>,
    /// Why the first of `next` could not fire, such as a full queue. The schedule keeps trying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    /// The last ten runs, newest first.
    pub runs: Vec<ScheduleRun>,
    /// The counts since the schedule was created.
    pub totals: ScheduleTotals,
}

/// What became of one due time or trigger, or of several consecutive times that were skipped or missed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ScheduleRun {
    /// The run's stable ID, such as `nightly@2026-11-22T02:12:00Z`. Its message has it as the header `schedule-run`.
    pub id: String,
    /// The due time, or the time of the trigger. Of several times, the last.
    pub time: Instant,
    /// What became of the run.
    pub state: ScheduleRunState,
    /// The number of times that were skipped or missed. Otherwise 1.
    pub count: u64,
    /// The ID of the message in the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// When the message left the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Instant>,
    /// The number of attempts that count towards `max_attempts`, including a running one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// When the latest attempt started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Instant>,
    /// The `owner` of the latest attempt's receive, or else the name of its session. At most 200 bytes are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    /// Why the run or its latest failed attempt did not succeed, such as `exit code 1`. At most 200 bytes are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What became of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScheduleRunState {
    /// Its message is waiting or in flight.
    #[default]
    Active,
    /// Its message was acknowledged.
    Succeeded,
    /// Its message became a dead letter, or expired.
    Failed,
    /// Its message was deleted.
    Cancelled,
    /// Its message was published to the topic.
    Published,
    /// The previous run was still active.
    Skipped,
    /// It could not fire within `grace`, or did not start within `starting_deadline`.
    Missed,
    /// A state that this version does not know.
    #[serde(other)]
    Other,
}

/// The counts of a schedule's runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ScheduleTotals {
    /// The number of messages that were sent or published, including triggered ones.
    pub fired: u64,
    /// The number of messages that were acknowledged.
    pub succeeded: u64,
    /// The number of messages that became dead letters or expired.
    pub failed: u64,
    /// The number of messages that were deleted.
    pub cancelled: u64,
    /// The number of times at which the previous run was still active.
    pub skipped: u64,
    /// The number of times that could not fire within `grace` and were not caught up, or did not start within
    /// `starting_deadline`.
    pub missed: u64,
}

/// Response of `POST /v1/schedules/{name}/trigger`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ScheduleTriggered {
    /// The new run.
    pub run: ScheduleRun,
    /// The revision at which the request was applied or read.
    pub revision: u64,
}
