//! What the loads of queues, barrier queues and topics share: impatient calls, sends, and workers.

mod queue;
mod told;
mod workers;

use std::fmt::{Debug, Display};
use std::rc::Rc;
use std::time::Duration;

use coracle_api::Span;
use coracle_app::{App, Caller, Fault};
use coracle_recipes::{self as recipes, Described};
use coracle_store::{Action, Cause, Event, Outcome, Revision, SessionId, Value, session};

pub use queue::{Queue, message, on_queue};
pub use workers::{Ask, Job, Logged, Source, Workers, relay};

use crate::client::{Call, Client, Told};
use crate::ledger::Entry;
use crate::scene::Scene;
use crate::story::Time;
use crate::verdict::{Verdict, ensure};

pub const AT_ONCE: Span = Span::ZERO;
/// For the answer to a call that does not wait.
pub const PATIENCE: Duration = Duration::from_secs(1);

/// A call that may `wait`, by a caller that may give up at any moment. With an idempotency key it tries a few nodes.
pub async fn attempt<T: Debug + 'static>(
    client: &Client,
    subject: &str,
    what: impl Display,
    wait: Span,
    request: impl AsyncFn(App, Caller) -> Result<T, Fault> + 'static,
) -> Call<T> {
    let (dice, request) = (&client.dice, Rc::new(request));
    let key = dice.chance(0.75).then(|| client.key());
    let once = async |again: &str| {
        let hasty = dice.millis(1..=dice.pick(&[10, 50, 50 + wait.as_millis()]));
        let patience = if dice.chance(0.3) { hasty } else { wait.as_duration() + PATIENCE };
        let (idempotency, request) = (key.clone(), request.clone());
        let keyed = async move |app, caller| request(app, Caller { idempotency, ..caller }).await;
        client.call(subject, format!("{what}{again}"), patience, keyed).await
    };
    let mut call = once("").await;
    while call.is_open() && key.is_some() && dice.chance(0.8) {
        let next = once(", again").await;
        // A refusal says nothing about an earlier request that is still on its way.
        if next.no().is_none() || call.no().is_some() {
            call = next;
        }
    }
    call
}

/// A call that the load cannot do without. It outlasts a full disk too.
pub async fn achieve<T: Debug + 'static>(
    client: &Client,
    subject: &str,
    what: impl Display,
    request: impl AsyncFn(App, Caller) -> Result<T, Fault> + Clone + 'static,
) -> T {
    loop {
        if let Told::Yes(answer) = client.insist(subject, &what, PATIENCE, request.clone()).await.told {
            return answer;
        }
        client.dice.rest(100..=300).await;
    }
}

/// A body that no other message has.
pub fn body(client: &Client, number: impl Display) -> Value {
    format!("{}/{number}", client.name).into_bytes().into()
}

/// A send or a publish: its first body, and the revision that it was answered with.
pub type Sending = (Value, Call<Revision>);

/// What was answered is in the log once, what was refused is not, and the rest at most once.
pub fn sent_once(
    scene: &Scene,
    (rule, subject): (&'static str, &str),
    sends: &[Sending],
    first_body: impl Fn(&Entry) -> Option<Value>,
) -> Verdict {
    let ledger = scene.ledger();
    let logged: Vec<_> =
        ledger.entries.iter().filter_map(|it| Some((first_body(it)?, it.revision))).collect();
    for (body, Call { told, .. }) in sends {
        let found: Vec<_> = logged.iter().filter(|it| it.0 == *body).map(|it| it.1).collect();
        let agrees = match told {
            Told::Yes(revision) => found == [*revision],
            Told::No(_) => found.is_empty(),
            Told::Unknown => found.len() <= 1,
        };
        ensure!(
            agrees,
            rule,
            subject,
            "the sender of {body:?} was told {told:?}, and the log has it at {found:?}"
        );
    }
    Ok(())
}

/// What an entry asked of a recipe, and the outcome unless it was refused. Nothing for a repetition.
pub fn asked(entry: &Entry) -> Option<(recipes::Operation, Option<recipes::Outcome>)> {
    let outcome = match &entry.reply.result {
        _ if entry.reply.replayed => return None,
        Ok(Outcome::Program(bytes)) => Some(recipes::Outcome::decode(bytes).ok()?),
        Err(coracle_store::Refusal::Program(_)) => None,
        _ => return None,
    };
    Some((entry.operation()?, outcome))
}

/// Whether a node must have taken back by `until` what an entry gave a caller that has gone.
pub fn is_taken_back(scene: &Scene, entry: &Entry, until: Time) -> bool {
    // A repeated request cannot know whether the first was answered, so it gives nothing back.
    let repeats = |it: &Entry| it.reply.replayed && it.reply.revision == entry.revision;
    scene.was_quiet(entry.at, until) && !scene.ledger().entries.iter().any(repeats)
}

/// Whether an entry does what is due by its log time.
pub fn advances(entry: &Entry) -> bool {
    entry.command.as_ref().is_some_and(|command| command.action == Action::Advance)
}

/// The sessions that expire or are closed in an entry, and whether they are closed. Others end with nothing on them.
pub fn ended(entry: &Entry) -> impl Iterator<Item = (SessionId, bool)> {
    let gone = events(entry).filter(|event| {
        event.record.is_none() && matches!(event.cause, Cause::SessionClosed | Cause::SessionExpired)
    });
    gone.filter_map(|event| Some((session::id_of(&event.key)?, event.cause == Cause::SessionClosed)))
}

/// The events of an entry that watchers know under this word.
pub fn described(entry: &Entry, op: &str) -> impl Iterator<Item = Described> {
    events(entry).filter_map(recipes::describe).filter(move |it| it.op == op)
}

fn events(entry: &Entry) -> impl Iterator<Item = &Event> {
    entry.change.iter().flat_map(|change| &change.events)
}
