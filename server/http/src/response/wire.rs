//! Converts types of the store and of `coracle_app` to the wire types of the API.

use coracle_api as api;
use coracle_app::DeadlockEdge;
use coracle_app::calendar::instant;
use coracle_app::error::claim::Blocker;
use coracle_app::wait::wakeup::EvictionReason;
use coracle_recipes::lock::Mode;
use coracle_recipes::queue::MessageOrigin;
use coracle_recipes::service::Status;
use coracle_recipes::service::{Settings, Strategy};
use coracle_store::{Cause, Millis, Revision, Session, SessionId, Trace};

/// # Panics
/// Never panics: the invalid ID 0 is converted to 1.
pub fn session(id: SessionId) -> api::SessionId {
    api::SessionId::new(id.0.max(1)).expect("every non-zero value is a valid session ID")
}

pub fn traceparent(trace: Trace) -> String {
    api::TraceParent::from_bytes(trace.0).to_string()
}

pub fn message_origin(MessageOrigin { topic, queue, group, dedup_id }: MessageOrigin) -> api::MessageOrigin {
    let mut origin = api::MessageOrigin::default();
    (origin.topic, origin.seq) = topic.map(|(topic, seq)| (topic.into(), seq)).unzip();
    (origin.queue, origin.id) = queue.map(|(queue, id)| (queue.into(), id.to_string())).unzip();
    origin.group = group.map(Into::into);
    origin.dedup_id = dedup_id.map(Into::into);
    origin
}

pub fn optional(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

pub fn mode(mode: Mode) -> api::Mode {
    match mode {
        Mode::Exclusive => api::Mode::Exclusive,
        Mode::Shared => api::Mode::Shared,
    }
}

pub fn span(Millis(time): Millis) -> api::Span {
    api::Span::from_millis_saturating(time)
}

/// Returns the total count if the list is truncated, and `None` otherwise.
pub fn total_if_truncated(all: usize, listed: usize) -> Option<u64> {
    (all > listed).then_some(all as u64)
}

/// Returns the `cause` of an event, or `None` if a client requested the change directly.
pub fn cause(cause: Cause) -> Option<&'static str> {
    match cause {
        Cause::Command => None,
        Cause::SessionExpired => Some("session_expired"),
        Cause::SessionClosed => Some("session_closed"),
        Cause::Broken => Some("broken"),
        Cause::Expired => Some("expired"),
    }
}

pub fn instance_status(status: Status) -> api::Status {
    match status {
        Status::Starting => api::Status::Starting,
        Status::Passing => api::Status::Passing,
        Status::Warning => api::Status::Warning,
        Status::Critical => api::Status::Critical,
        Status::Draining => api::Status::Draining,
        Status::Maintenance => api::Status::Maintenance,
    }
}

/// Returns the `reason` of a `bye` frame.
pub fn bye_reason(why: EvictionReason) -> &'static str {
    match why {
        EvictionReason::Draining => "shutdown",
        EvictionReason::CutOff => "no_leader",
        EvictionReason::HistoryMissing => "history_unavailable",
    }
}

/// Returns the state of a live session according to the replicated state.
pub fn session_state(session: &Session) -> api::SessionState {
    if session.suspect.is_some() {
        api::SessionState::Suspect
    } else if session.stalled.is_some() {
        api::SessionState::Stalled
    } else {
        api::SessionState::Active
    }
}

/// Returns a session's reported progress. A note without a percentage counts as 0 percent.
pub fn progress(session: &Session) -> Option<api::Progress> {
    if session.progress.is_none() && session.note.is_none() {
        return None;
    }
    let note = session.note.as_deref().map(str::to_owned);
    Some(api::Progress { percent: session.progress.unwrap_or(0), note })
}

/// Converts a holder or waiter that blocks a claim.
pub fn blocker(by: &Blocker) -> api::Blocker {
    api::Blocker {
        session: session(by.session),
        owner: optional(&by.owner),
        token: by.token.map(|token| token.0),
        since: instant(by.since),
        valid_for: by.valid_for.map(Into::into),
        mode: by.mode.map(mode),
        permits: by.permits,
    }
}

/// Converts one edge of a deadlock cycle.
pub fn waits_for(step: &DeadlockEdge) -> api::WaitsFor {
    api::WaitsFor { session: session(step.session), owner: optional(&step.owner), lock: step.lock.clone() }
}

pub const DEFAULT_STRATEGIES: [(api::DefaultStrategy, Strategy); 3] = [
    (api::DefaultStrategy::RoundRobin, Strategy::RoundRobin),
    (api::DefaultStrategy::Random, Strategy::Random),
    (api::DefaultStrategy::Weighted, Strategy::Weighted),
];

/// Converts the setting that goes beside [`service_config`].
pub fn service_strategy(settings: &Settings) -> Option<api::DefaultStrategy> {
    DEFAULT_STRATEGIES.iter().find(|(_, it)| Some(*it) == settings.strategy).map(|(it, _)| *it)
}

/// Converts a service's settings without the strategy, because released clients reject unknown settings.
pub fn service_config(settings: &Settings) -> api::ServiceSpec {
    let mut config = api::ServiceSpec::default();
    config.protect = api::Ratio::from_thousandths(settings.protect);
    config.deregister_after = Some(span(settings.deregister_after));
    config.slow_start = Some(span(settings.slow_start));
    config.eject_errors = Some(settings.eject_errors);
    config.eject_for = Some(span(settings.eject_for));
    config
}

/// Pairs each receipt with whether it was current and, for a renewal, with its time left.
pub fn settled(
    receipts: impl IntoIterator<Item = String>,
    current: &[bool],
    visibility_left: &[Option<api::Span>],
) -> Vec<api::ReceiptResult> {
    let mut items: Vec<_> = receipts
        .into_iter()
        .zip(current)
        .map(|(receipt, ok)| api::ReceiptResult::new(receipt, *ok))
        .collect();
    for (item, left) in items.iter_mut().zip(visibility_left) {
        item.valid_for = *left;
    }
    items
}

/// Builds the response to `ack`, `nack` or `renew`.
pub fn settled_many(
    items: Vec<api::ReceiptResult>,
    visibility: Option<Millis>,
    revision: Revision,
) -> api::ReceiptResults {
    let mut body = api::ReceiptResults::default();
    body.items = items;
    body.visibility = visibility.map(span);
    body.revision = revision.0;
    body
}

/// Formats a cluster ID as 32 hex digits.
#[must_use]
pub fn cluster_id(id: u128) -> String {
    coracle_app::cluster::format_id(id)
}
