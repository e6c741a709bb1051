//! The recent runs and the totals of a schedule. A run is active until its message leaves the queue.

use coracle_store::{Revision, Timestamp, Txn};
use minicbor::{Decode, Encode};

use super::state::{self, State};
use crate::queue::MessageId;

/// The number of runs that a schedule keeps.
const RECENT_RUNS: usize = 10;
/// The length to which a worker's name and a reason are cut.
const TEXT_BYTES: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Run {
    /// The due time, or the time of the trigger. Of several skipped or missed times, the last.
    #[n(0)]
    pub time: Timestamp,
    #[n(1)]
    pub state: RunState,
    /// The number of consecutive times that were skipped or missed. Otherwise 1.
    #[n(2)]
    pub count: u64,
    /// The message in the queue.
    #[n(3)]
    pub message: Option<MessageId>,
    /// When the message left the queue.
    #[n(4)]
    pub ended: Option<Timestamp>,
    /// The revision of the trigger, if the run was not due.
    #[n(5)]
    pub trigger: Option<Revision>,
    /// The number of deliveries that count.
    #[n(6)]
    pub attempts: Option<u32>,
    /// When the latest delivery started.
    #[n(7)]
    pub started: Option<Timestamp>,
    /// The receiver of the latest delivery.
    #[n(8)]
    pub worker: Option<Box<str>>,
    /// Why the run or its latest failed delivery did not succeed.
    #[n(9)]
    pub reason: Option<Box<str>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum RunState {
    /// The message is waiting or in flight.
    #[n(0)]
    Active,
    #[n(1)]
    Succeeded,
    /// The message was dead-lettered, or expired.
    #[n(2)]
    Failed,
    /// The message was deleted.
    #[n(3)]
    Cancelled,
    /// The message was published to a topic.
    #[n(4)]
    Published,
    /// An earlier run was still active.
    #[n(5)]
    Skipped,
    #[n(6)]
    Missed,
}

/// The counts since a schedule was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Totals {
    /// Messages that were sent or published, including triggered ones.
    #[n(0)]
    pub fired: u64,
    #[n(1)]
    pub succeeded: u64,
    #[n(2)]
    pub failed: u64,
    #[n(3)]
    pub cancelled: u64,
    #[n(4)]
    pub skipped: u64,
    #[n(5)]
    pub missed: u64,
}

impl Totals {
    /// Returns each count with its name in the API.
    #[must_use]
    pub fn by_name(&self) -> [(&'static str, u64); 6] {
        [
            ("fired", self.fired),
            ("succeeded", self.succeeded),
            ("failed", self.failed),
            ("cancelled", self.cancelled),
            ("skipped", self.skipped),
            ("missed", self.missed),
        ]
    }

    fn of(&mut self, state: RunState) -> &mut u64 {
        match state {
            RunState::Active | RunState::Published => &mut self.fired,
            RunState::Succeeded => &mut self.succeeded,
            RunState::Failed => &mut self.failed,
            RunState::Cancelled => &mut self.cancelled,
            RunState::Skipped => &mut self.skipped,
            RunState::Missed => &mut self.missed,
        }
    }
}

impl Run {
    pub(super) fn new(time: Timestamp, state: RunState) -> Self {
        Self {
            time,
            state,
            count: 1,
            message: None,
            ended: None,
            trigger: None,
            attempts: None,
            started: None,
            worker: None,
            reason: None,
        }
    }
}

impl State {
    /// Adds a run. Consecutive skipped or missed times share one, so that they do not displace the run that caused them.
    pub(super) fn record(&mut self, mut run: Run) {
        *self.totals.of(run.state) += run.count;
        let can_merge = matches!(run.state, RunState::Skipped | RunState::Missed);
        if let Some(last) =
            self.runs.pop_if(|last| can_merge && last.state == run.state && last.message.is_none())
        {
            run.count += last.count;
        }
        if self.runs.len() == RECENT_RUNS {
            self.runs.remove(0);
        }
        self.runs.push(run);
    }
}

/// Returns the ID of a run, given its time as text and its [`Run::trigger`].
#[must_use]
pub fn run_id(name: &str, time: &str, trigger: Option<Revision>) -> String {
    trigger.map_or_else(|| format!("{name}@{time}"), |revision| format!("{name}@trigger-{revision}"))
}

/// Records that a worker has received a run's message.
pub(crate) fn on_attempt_started(txn: &mut Txn<'_>, name: &str, id: MessageId, attempts: u32, worker: &str) {
    let now = txn.view().calendar_time();
    let worker = stored_text(txn, worker);
    update_attempt(txn, name, id, |run| {
        run.attempts = Some(attempts);
        run.started = Some(now);
        run.worker = worker;
        run.reason.take_if(|_| attempts == 1);
    });
}

/// Records that a delivery has ended without an ack. `attempts` includes it only if it counts.
pub(crate) fn on_attempt_ended(txn: &mut Txn<'_>, name: &str, id: MessageId, attempts: u32, reason: &str) {
    let reason = stored_text(txn, reason);
    update_attempt(txn, name, id, |run| {
        run.attempts = Some(attempts);
        run.reason = reason;
    });
}

/// Ends the run whose message has left its queue. `reason` is used unless an attempt has left one.
pub(crate) fn on_message_removed(
    txn: &mut Txn<'_>,
    name: &str,
    id: MessageId,
    result: RunState,
    reason: &str,
) {
    let Some(mut state) = sender_state(txn, name, id) else { return };
    *state.totals.of(result) += 1;
    if let Some(run) = state.runs.iter_mut().find(|run| run.message == Some(id)) {
        run.state = result;
        run.ended = Some(txn.view().calendar_time());
        if run.reason.is_none() && txn.level().tracks_run_attempts() {
            run.reason = stored_text(txn, reason);
        }
    }
    state::write(txn, name, &state);
}

fn update_attempt(txn: &mut Txn<'_>, name: &str, id: MessageId, change: impl FnOnce(&mut Run)) {
    if txn.level().tracks_run_attempts()
        && let Some(mut state) = sender_state(txn, name, id)
        && let Some(run) = state.runs.iter_mut().find(|run| run.message == Some(id))
    {
        change(run);
        state::write(txn, name, &state);
    }
}

/// Reads the state of a schedule, unless the message is from a deleted schedule of the same name.
fn sender_state(txn: &Txn<'_>, name: &str, id: MessageId) -> Option<State> {
    let record = txn.get(&state::key(name, state::STATE))?;
    (record.create_revision <= id.revision).then(|| state::decoded(record))
}

/// Receives and nacks must work when the store is full, so their texts are then left out.
fn stored_text(txn: &Txn<'_>, text: &str) -> Option<Box<str>> {
    let text = &text[..text.floor_char_boundary(TEXT_BYTES)];
    (!text.is_empty() && txn.has_space_for(text.len())).then(|| text.into())
}
