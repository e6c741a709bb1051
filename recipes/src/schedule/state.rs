//! Reads and writes the keys of a schedule, and keeps the index of due times in step with them.

use coracle_store::auth::{NameSet, RequiredPermission, Verb};
use coracle_store::{Cause, ContentType, Key, Record, Revision, Selection, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::{Definition, RESOURCE_TYPE, Run, RunState, Target, Totals};
use crate::shared::names;
use crate::{auth, encode_value, queue, topic};

pub(super) const DEFINITION: u8 = b'c';
pub(super) const STATE: u8 = b's';
const DUE: u8 = b'd';
/// This many skipped times in a row suggest that no worker is running, or that a job hangs.
const SUSPICIOUS_SKIPS: u64 = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    pub definition: Definition,
    /// The revision of the definition's last change.
    pub defined: Revision,
    pub state: State,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct State {
    /// The next due times, in order. Empty while the schedule is paused, and after its last time.
    #[n(0)]
    pub upcoming: Vec<Timestamp>,
    /// When the leader next acts: the first due time plus its jitter, or the time of another attempt.
    #[n(1)]
    pub acts_at: Option<Timestamp>,
    #[n(2)]
    pub paused: bool,
    /// Why the first due time could not fire.
    #[n(3)]
    pub blocked: Option<Box<str>>,
    /// The most recent runs, oldest first.
    #[n(4)]
    pub runs: Vec<Run>,
    #[n(5)]
    pub totals: Totals,
    /// The due time that was last fired, skipped or missed.
    #[n(6)]
    pub(super) passed: Timestamp,
    /// When the latest message was sent.
    #[n(7)]
    pub(super) last_sent: Timestamp,
    /// The timing applies only after this time. An earlier due time is left from the previous timing.
    #[n(8)]
    pub timing_starts: Timestamp,
    /// The first and last times of each unbroken series of runs, sorted. `None` stands for all times up to `passed`.
    #[n(9)]
    pub(super) fired: Option<Vec<(Timestamp, Timestamp)>>,
    /// The `timing_starts` from before the clocks were set back. Nothing is owed for earlier times, so they never fire late.
    #[n(10)]
    pub catches_up_after: Option<Timestamp>,
    /// The roles of whoever defined the schedule, which must still allow its messages. Recorded from feature level 13.
    #[n(11)]
    pub(super) roles: Option<Vec<Box<str>>>,
}

impl State {
    /// Returns the latest run with a result if it failed or was missed, or the latest run if it skipped several times.
    #[must_use]
    pub fn bad_run(&self) -> Option<&Run> {
        let has_ended_since = |time| self.runs.iter().any(|run| run.ended >= Some(time));
        let stuck = |run: &&Run| {
            run.state == RunState::Skipped && run.count >= SUSPICIOUS_SKIPS && !has_ended_since(run.time)
        };
        let has_result =
            |run: &&Run| !matches!(run.state, RunState::Active | RunState::Cancelled | RunState::Skipped);
        let latest = self.runs.iter().rfind(has_result);
        self.runs
            .last()
            .filter(stuck)
            .or(latest.filter(|run| matches!(run.state, RunState::Failed | RunState::Missed)))
    }
}

impl Schedule {
    /// Returns the permission to write the target, if the roles of the schedule's author no longer have it.
    pub(super) fn missing_permission(&self, view: View<'_>) -> Option<RequiredPermission> {
        let required = Verb::Write.on(self.definition.target.names());
        let roles = self.state.roles.as_deref().unwrap_or_default();
        (!view.roles_allow(roles, std::slice::from_ref(&required))).then_some(required)
    }
}

impl Target {
    /// Returns the target's name in access rules.
    pub(crate) fn names(&self) -> NameSet {
        match self {
            Self::Queue(name) => auth::object(queue::RESOURCE_TYPE, name),
            Self::Topic(name) => auth::object(topic::RESOURCE_TYPE, name),
        }
    }
}

impl Definition {
    /// Returns whether it has a setting that needs the rule `tracks_run_attempts`.
    #[must_use]
    pub fn has_run_settings(&self) -> bool {
        self.starting_deadline.is_some() || self.max_attempts.is_some() || self.priority.is_some()
    }

    /// Returns a due time plus its jitter.
    #[must_use]
    pub fn fires_at(&self, name: &str, due: Timestamp) -> Timestamp {
        due.after(crate::shared::jitter::jitter(name.bytes().chain(due.0.to_le_bytes()), self.jitter))
    }
}

#[must_use]
pub fn read(view: View<'_>, name: &str) -> Option<Schedule> {
    let record = view.get(&key(name, DEFINITION))?;
    Some(Schedule {
        definition: decoded(record),
        defined: record.mod_revision,
        state: read_state(view, name)?,
    })
}

/// Like [`read`], without copying the definition.
#[must_use]
pub fn read_state(view: View<'_>, name: &str) -> Option<State> {
    view.get(&key(name, STATE)).map(|record| decoded(record))
}

/// Returns the schedules that have a next time, each with its [`State::acts_at`], the earliest first.
pub fn due(view: View<'_>) -> impl Iterator<Item = (Timestamp, &str)> {
    let prefix = key("", DUE);
    let start = prefix.as_bytes().len();
    view.forward_from_prefix(prefix).filter_map(move |(key, _)| {
        let (at, name) = key.as_bytes()[start..].split_first_chunk()?;
        Some((Timestamp(u64::from_be_bytes(*at)), std::str::from_utf8(name).ok()?))
    })
}

/// Returns the keys that change whenever the result of [`due`] does.
#[must_use]
pub fn due_selection() -> Selection {
    Selection::Prefix(key("", DUE).as_bytes().to_vec())
}

/// Replaces a schedule's next times, and writes its state.
pub(super) fn plan(txn: &mut Txn<'_>, name: &str, schedule: Schedule, mut times: Vec<Timestamp>) {
    let Schedule { definition, mut state, .. } = schedule;
    let is_set_back = state.passed > txn.view().calendar_time();
    times.retain(|time| (is_set_back || *time > state.passed) && state.fired_until(*time).is_none());
    let acts_at = times.first().map(|due| definition.fires_at(name, *due));
    state.upcoming = times;
    state.blocked = None;
    reindex(txn, name, &mut state, acts_at);
    write(txn, name, &state);
}

/// Sets [`State::acts_at`], and moves the schedule's key in the index.
pub(super) fn reindex(txn: &mut Txn<'_>, name: &str, state: &mut State, acts_at: Option<Timestamp>) {
    let index_key = |at: Timestamp| key("", DUE).extended(&[&at.0.to_be_bytes(), name.as_bytes()]);
    if let Some(at) = std::mem::replace(&mut state.acts_at, acts_at) {
        txn.delete(&index_key(at), Cause::Command);
    }
    if let Some(at) = acts_at {
        txn.put(index_key(at), [].as_slice().into(), ContentType::Binary, None);
    }
}

pub(super) fn write(txn: &mut Txn<'_>, name: &str, state: &State) {
    txn.put(key(name, STATE), encode_value(state), ContentType::Binary, None);
}

pub(super) fn key(name: &str, part: u8) -> Key {
    names::object_prefix(RESOURCE_TYPE, name).extended(&[&[part]])
}

pub(super) fn decoded<T: for<'b> Decode<'b, ()>>(record: &Record) -> T {
    minicbor::decode(&record.value).expect("a stored schedule must decode")
}
