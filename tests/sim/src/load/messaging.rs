//! Calls with short timeouts, sends and workers, shared by the queue, barrier queue and topic workloads.

mod checks;
mod queue;
mod workers;

use std::fmt::{Debug, Display};
use std::rc::Rc;
use std::time::Duration;

use coracle_api::Span;
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::{self as recipes, EventDescription};
use coracle_store::{Action, Cause, Event, Outcome, Revision, SessionId, Value, session};

pub use queue::{Queue, message, on_queue};
pub use workers::{Job, Logged, Source, WorkerRequest, Workers, relay};

use crate::client::{Call, CallResult, Client};
use crate::ledger::Entry;
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::verdict::{Verdict, ensure};

pub const AT_ONCE: Span = Span::ZERO;
/// The timeout of a call that does not wait.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes a call that may `wait` and that the client may abandon at any time. With an idempotency key it tries several
/// nodes.
pub async fn attempt<T: Debug + 'static>(
    client: &Client,
    subject: &str,
    what: impl Display,
    wait: Span,
    request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static,
) -> Call<T> {
    let rng = &client.rng;
    let request = Rc::new(request);
    let key = rng.chance(0.75).then(|| client.key());
    let once = async |again: &str| {
        let hasty = rng.millis(1..=rng.pick(&[10, 50, 50 + wait.as_millis()]));
        let time_limit = if rng.chance(0.3) { hasty } else { wait.as_duration() + CALL_TIMEOUT };
        let idempotency = key.clone();
        let request = request.clone();
        let keyed = async move |app, caller| request(app, Caller { idempotency, ..caller }).await;
        client.call(subject, format!("{what}{again}"), time_limit, keyed).await
    };

    let mut call = once("").await;
    while call.is_retryable() && key.is_some() && rng.chance(0.8) {
        let next = once(", again").await;
        // A rejection says nothing about an earlier attempt that is still in transit.
        if next.failure().is_none() || call.failure().is_some() {
            call = next;
        }
    }
    call
}

/// Retries a call that the workload depends on until it succeeds, even across a full disk.
pub async fn call_until_success<T: Debug + 'static>(
    client: &Client,
    subject: &str,
    what: impl Display,
    request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + Clone + 'static,
) -> T {
    loop {
        if let CallResult::Success(answer) =
            client.call_until_decided(subject, &what, CALL_TIMEOUT, request.clone()).await.result
        {
            return answer;
        }
        client.rng.sleep_millis(100..=300).await;
    }
}

/// Repeats a call that needs the newest feature level until it succeeds. Returns false if the run ends first.
pub async fn call_once_supported(
    load_context: &LoadContext,
    subject: &str,
    what: impl Display,
    request: impl AsyncFn(App, Caller) -> Result<(), ApiError> + Clone + 'static,
) -> bool {
    let client = load_context.client("installer");
    while load_context.is_running() {
        if client.call_until_decided(subject, &what, CALL_TIMEOUT, request.clone()).await.success().is_some()
        {
            return true;
        }
        client.rng.sleep_millis(100..=300).await;
    }
    false
}

/// Generates a unique message body.
pub fn body(client: &Client, number: impl Display) -> Value {
    format!("{}/{number}", client.name).into_bytes().into()
}

/// A send or a publish: its first body, and the call, which returns a revision.
pub type Sending = (Value, Call<Revision>);

/// Checks that a successful send is in the log once, a rejected send never, and any other at most once.
pub fn sent_once(
    load_context: &LoadContext,
    (rule, subject): (&'static str, &str),
    sends: &[Sending],
    first_body: impl Fn(&Entry) -> Option<Value>,
) -> Verdict {
    let ledger = load_context.ledger();
    let logged: Vec<_> =
        ledger.entries.iter().filter_map(|it| Some((first_body(it)?, it.revision))).collect();

    for (body, Call { result: send_result, .. }) in sends {
        let found: Vec<_> = logged.iter().filter(|it| it.0 == *body).map(|it| it.1).collect();
        let agrees = match send_result {
            CallResult::Success(revision) => found == [*revision],
            CallResult::Failure(_) => found.is_empty(),
            CallResult::Unknown => found.len() <= 1,
        };
        ensure!(
            agrees,
            rule,
            subject,
            "the send of {body:?} returned {send_result:?}, but the log has it at revisions {found:?}"
        );
    }
    Ok(())
}

/// The recipe operation in an entry, and its outcome unless it was rejected. Returns `None` for a replayed request.
pub fn recipe_call(entry: &Entry) -> Option<(recipes::Operation, Option<recipes::Outcome>)> {
    let outcome = match &entry.reply.result {
        _ if entry.reply.replayed => return None,
        Ok(Outcome::Program(bytes)) => Some(recipes::Outcome::decode(bytes).ok()?),
        Err(coracle_store::Rejection::Program(_)) => None,
        _ => return None,
    };
    Some((entry.operation()?, outcome))
}

/// Whether a node must have requeued, by `until`, what an entry delivered to a disconnected client.
pub fn is_taken_back(load_context: &LoadContext, entry: &Entry, until: Time) -> bool {
    // A retry cannot know whether the first attempt's response arrived, so it requeues nothing.
    let repeats = |it: &Entry| it.reply.replayed && it.reply.revision == entry.revision;
    load_context.was_quiet(entry.at, until) && !load_context.ledger().entries.iter().any(repeats)
}

/// Whether an entry runs the timers that are due at its log time.
pub fn advances(entry: &Entry) -> bool {
    entry.command.as_ref().is_some_and(|command| command.action == Action::Advance)
}

/// The sessions that expire or are closed in an entry, and whether each was closed. Sessions that end in other ways
/// hold nothing.
pub fn ended(entry: &Entry) -> impl Iterator<Item = (SessionId, bool)> {
    let gone = events(entry).filter(|event| {
        event.record.is_none() && matches!(event.cause, Cause::SessionClosed | Cause::SessionExpired)
    });
    gone.filter_map(|event| Some((session::id_of(&event.key)?, event.cause == Cause::SessionClosed)))
}

/// The events of an entry that watchers see with the operation name `op`.
pub fn described(entry: &Entry, op: &str) -> impl Iterator<Item = EventDescription> {
    events(entry).filter_map(recipes::describe).filter(move |it| it.op == op)
}

fn events(entry: &Entry) -> impl Iterator<Item = &Event> {
    entry.change.iter().flat_map(|change| &change.events)
}
