//! The definition, operations, outcomes and rejections of schedules.

use coracle_store::{ContentType, Millis, Revision, Timestamp, Value};
use minicbor::{Decode, Encode};

use super::Run;
use crate::{DeletedBatch, NamePrefix};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    /// Creates or replaces a schedule, with its next times. They are ignored if its timing stays the same.
    #[n(0)]
    Put {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        definition: Definition,
        #[n(2)]
        times: Vec<Timestamp>,
    },
    #[n(1)]
    Pause(#[n(0)] Box<str>),
    /// Resumes a schedule with its next times, which were computed from this timing.
    #[n(2)]
    Resume {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        timing: Timing,
        #[n(2)]
        times: Vec<Timestamp>,
    },
    /// Sends the message now, in addition to the due times. `time` is the current time as text for its header.
    #[n(3)]
    Trigger {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        time: Box<str>,
    },
    /// Only the leader proposes this.
    #[n(4)]
    Step(#[n(0)] Step),
    #[n(5)]
    Delete(#[n(0)] Box<str>),
    #[n(6)]
    DeleteByPrefix(#[n(0)] NamePrefix),
    /// Replaces the next times by earlier ones of the definition with this revision. Only the leader proposes this.
    #[n(7)]
    Rewind {
        #[n(0)]
        name: Box<str>,
        #[n(1)]
        defined: Revision,
        #[n(2)]
        times: Vec<Timestamp>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Definition {
    #[n(0)]
    pub timing: Timing,
    #[n(1)]
    pub target: Target,
    #[n(2)]
    pub value: Value,
    #[n(3)]
    pub content_type: ContentType,
    /// Ignored for a topic, whose messages have no end.
    #[n(4)]
    pub overlap: Overlap,
    #[n(5)]
    pub catch_up: CatchUp,
    /// A time that cannot fire within this duration is *missed*, unless `catch_up` saves it.
    #[n(6)]
    pub grace: Millis,
    /// Each time fires later by a pseudo-random duration below this.
    #[n(7)]
    pub jitter: Millis,
    /// A run that has not started this long after it should fire is *missed*.
    #[n(8)]
    pub starting_deadline: Option<Millis>,
    /// Replaces the queue's `max_deliveries` for this schedule's messages.
    #[n(9)]
    pub max_attempts: Option<u32>,
    /// Applies while the target is a priority queue. Never 0.
    #[n(10)]
    pub priority: Option<u8>,
}

/// When a schedule is due. The state machine only compares timings.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Timing {
    /// A cron expression, and the name of its time zone.
    #[n(0)]
    Cron {
        #[n(0)]
        expression: Box<str>,
        #[n(1)]
        zone: Box<str>,
    },
    /// At each multiple of this duration since the Unix epoch.
    #[n(1)]
    Every(#[n(0)] Millis),
    #[n(2)]
    At(#[n(0)] Timestamp),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Target {
    #[n(0)]
    Queue(#[n(0)] Box<str>),
    #[n(1)]
    Topic(#[n(0)] Box<str>),
}

/// What a due time does while an earlier message of the schedule is still in its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Overlap {
    #[n(0)]
    Skip,
    /// Its message is delivered after the earlier ones have ended.
    #[n(1)]
    Queue,
    #[n(2)]
    Allow,
}

/// Which of the times that are past their grace period still fire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum CatchUp {
    #[n(0)]
    None,
    /// The last one, unless a later time is due anyway.
    #[n(1)]
    Last,
    /// The last ones, up to this number.
    #[n(2)]
    All(#[n(0)] u32),
}

/// The leader's decision about a schedule's next time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Step {
    #[n(0)]
    pub name: Box<str>,
    /// The revision of the definition that the leader read.
    #[n(1)]
    pub defined: Revision,
    #[n(2)]
    pub due: Timestamp,
    #[n(3)]
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Action {
    /// Fires the due time. Contains that time as text for the message's headers, and the following times.
    #[n(0)]
    Fire(#[n(0)] Box<str>, #[n(1)] Vec<Timestamp>),
    /// Records `count` times as missed, from the due time up to `last`. `following` are the times after that.
    #[n(1)]
    Miss {
        #[n(0)]
        count: u64,
        #[n(1)]
        last: Timestamp,
        #[n(2)]
        following: Vec<Timestamp>,
    },
    /// Keeps the due time for a later attempt, because it cannot fire for this reason.
    #[n(2)]
    Postpone(#[n(0)] Box<str>),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// Whether the schedule is new.
    #[n(0)]
    Put {
        #[n(0)]
        is_new: bool,
    },
    #[n(1)]
    Done,
    #[n(2)]
    Triggered(#[n(0)] Run),
    /// The step changed nothing, because it is not for the schedule's next time or definition, or is early.
    #[n(3)]
    Stale,
    #[n(4)]
    DeletedByPrefix(#[n(0)] DeletedBatch),
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    #[n(0)]
    NotFound,
    /// A new timing has no time that is still to come.
    #[n(1)]
    NeverDue,
    /// The timing was changed while the schedule was being resumed.
    #[n(2)]
    TimingChanged,
}
