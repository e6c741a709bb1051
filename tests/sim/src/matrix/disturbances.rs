//! The table of disturbances. A row says what happens, at which moments of a step, and what it needs to apply.

use coracle_store::FeatureLevel;

use super::operations::retention;
use super::steps::{Action, Step, StepKind};
use super::subjects::Subject;
use super::{machines, operator};

pub const WEEKS_PASS: &str = "weeks pass";

pub struct Disturbance {
    pub name: &'static str,
    /// Each of these makes a cell.
    pub timings: &'static [Timing],
    /// The size of the cluster, if it matters.
    pub members: Option<usize>,
    /// The feature level with which the cluster starts.
    pub first_build: FeatureLevel,
    /// Whether it can follow another disturbance.
    pub can_be_second: bool,
    needs: Need,
    /// It fails the cell if it does not take effect.
    pub event: Action,
}

/// When the event of a disturbance happens, and what happens to the step's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    /// Before the step, or while it waits.
    Before,
    /// After a response that the client never gets, and before the retry with the same idempotency key.
    LostResponse,
    /// Like `LostResponse`, but the node notices that the client is gone.
    Disconnect,
    /// The request is sent twice at once, with one idempotency key.
    HedgedRequest,
    /// Two clients perform the step at once.
    Twin,
}

#[derive(Clone, Copy)]
enum Need {
    Nothing,
    Messages,
    Queue,
    BarrierQueue,
    Topic,
    DoubleBarrier,
    SendingStep,
    MessageWithTtl,
    NoFaultAtLevel11,
}

const fn event(name: &'static str, needs: Need, event: Action) -> Disturbance {
    let timings = &[Timing::Before, Timing::LostResponse];
    Disturbance {
        name,
        timings,
        members: None,
        first_build: FeatureLevel::NEWEST,
        can_be_second: true,
        needs,
        event,
    }
}

const fn bulk(name: &'static str, add: Action) -> Disturbance {
    Disturbance { timings: &[Timing::Before], can_be_second: false, ..event(name, Need::SendingStep, add) }
}

const fn calm(timings: &'static [Timing]) -> Disturbance {
    Disturbance {
        timings,
        members: Some(3),
        can_be_second: false,
        ..event("no event", Need::Nothing, |_| Box::pin(async {}))
    }
}

pub static ALL: &[Disturbance] = &[
    calm(&[Timing::LostResponse, Timing::Disconnect, Timing::HedgedRequest, Timing::Twin]),
    event("restart", Need::Nothing, |scene| Box::pin(machines::restart(scene))),
    Disturbance {
        members: Some(3),
        ..event("failover", Need::Nothing, |scene| Box::pin(machines::fail_over(scene)))
    },
    Disturbance {
        members: Some(1),
        ..event("restore", Need::Nothing, |scene| Box::pin(machines::restore(scene)))
    },
    Disturbance {
        first_build: FeatureLevel::FORWARDING,
        can_be_second: false,
        ..event("upgrade", Need::NoFaultAtLevel11, |scene| Box::pin(machines::upgrade(scene)))
    },
    Disturbance {
        first_build: FeatureLevel::MERGED_FORWARDING,
        can_be_second: false,
        ..event("rise from level 12", Need::Nothing, |scene| Box::pin(machines::upgrade(scene)))
    },
    // An idempotency key does not last that long.
    Disturbance {
        timings: &[Timing::Before],
        ..event(WEEKS_PASS, Need::Messages, |scene| Box::pin(machines::pause_for_weeks(scene)))
    },
    event("break", Need::BarrierQueue, |scene| Box::pin(operator::break_generation(scene))),
    event("purge", Need::Queue, |scene| Box::pin(operator::purge(scene))),
    event("redrive all", Need::Queue, |scene| Box::pin(operator::redrive(scene))),
    event("seek", Need::Topic, |scene| Box::pin(operator::seek(scene))),
    event("recreate the queue", Need::Queue, |scene| Box::pin(operator::recreate_queue(scene))),
    event("recreate the topic", Need::Topic, |scene| Box::pin(operator::recreate_topic(scene))),
    event("recreate the barrier", Need::DoubleBarrier, |scene| Box::pin(operator::recreate_barrier(scene))),
    event("retention by count", Need::Topic, |scene| Box::pin(retention::displace(scene))),
    event("expiry", Need::Nothing, |scene| Box::pin(retention::expire(scene))),
    event("overdue message", Need::MessageWithTtl, |scene| Box::pin(retention::add_overdue(scene))),
    event("full quota", Need::Nothing, |scene| Box::pin(operator::fill_quota(scene))),
    // More than the 1 MiB of a page.
    bulk("large values", |scene| Box::pin(async { scene.add_bulk(7, 200_000) })),
    // More than a receive (100), a forwarding batch (250), a page (1,000), and the lost keys of a topic (1,024).
    bulk("many messages", |scene| Box::pin(async { scene.add_bulk(1200, 0) })),
];

impl Disturbance {
    /// Returns why the disturbance does not apply to a step, if it does not.
    pub fn obstacle(&self, subject: &Subject, step: &Step) -> Option<&'static str> {
        let has_messages = subject.queue.is_some() || !subject.subscriptions.is_empty();
        let (applies, reason) = match self.needs {
            Need::Nothing => return None,
            Need::Messages => (has_messages, "the subject has no messages"),
            Need::Queue => (subject.queue.is_some(), "the subject has no queue"),
            Need::BarrierQueue => (subject.delivery().is_some(), "the subject has no barrier queue"),
            Need::Topic => (!subject.subscriptions.is_empty(), "the subject has no topic"),
            Need::DoubleBarrier => (subject.has_double_barrier, "the subject has no double barrier"),
            Need::SendingStep => (step.kind == StepKind::Sends, "the step adds no messages"),
            Need::MessageWithTtl => {
                (has_messages && subject.delivery().is_none(), "the subject has no messages with a TTL")
            }
            Need::NoFaultAtLevel11 => (!subject.fails_at_level_11, "the subject fails at feature level 11"),
        };
        (!applies).then_some(reason)
    }
}
