//! Creates, reads, seeks and deletes durable subscriptions, and settles their deliveries.

use coracle_recipes::topic::{
    self, Lag, Lags, Name, Operation, Outcome, Receipt, Settings, Settle, Start, Subscription,
};
use coracle_store::{HistoryError, Level, Millis, Revision, SessionId, Store, View};

use super::messages::Begin;
use crate::look::{Many, Names, Show};
use crate::write::Done;
use crate::{App, Caller, Fault};

/// A subscription whose lag has not been counted yet.
#[derive(Debug)]
pub struct Listed {
    name: Name,
    subscription: Subscription,
    consumer: Option<SessionId>,
}

/// A subscription as clients see it.
#[derive(Debug)]
pub struct Read {
    pub name: Name,
    pub subscription: Subscription,
    pub lag: Lag,
    /// The consumer of an exclusive subscription.
    pub consumer: Option<SessionId>,
}

/// The result of [`subscribe`].
#[derive(Debug)]
pub struct Subscribed {
    pub is_new: bool,
    pub subscription: Read,
}

/// The result of [`settle`].
#[derive(Debug)]
pub struct Settled {
    /// For each receipt, whether it was of a current delivery.
    pub settled: Vec<bool>,
    /// The new visibility timeout of renewed deliveries.
    pub visibility: Option<Millis>,
}

impl Listed {
    fn of(view: View<'_>, name: Name) -> Option<Self> {
        let subscription = topic::subscription(view, &name)?;
        let consumer = topic::consumer(view, &name).map(|(session, ..)| session);
        Some(Self { name, subscription, consumer })
    }
}

/// A lister for the subscriptions of a topic or pattern. [`count_lag`] adds the lag to a page of them.
#[must_use]
pub fn list(subject: &str) -> Many<impl Names, impl Show<Listed>> {
    let names =
        move |view: View<'_>, after: Option<&str>, limit| topic::subscriptions(view, subject, after, limit);
    let show = move |view: View<'_>, name: &str| {
        Listed::of(view, Name { subject: subject.into(), name: name.into() })
    };
    Many { names, show, whole: None }
}

/// Counts the lag of subscriptions that were listed at `revision`, in many short reads of the state. With `past`, it
/// reads that historical revision.
///
/// # Errors
/// The revision `past` is compacted.
pub async fn count(
    app: &App,
    subject: &str,
    revision: Revision,
    past: Option<Revision>,
    listed: Vec<Listed>,
) -> Result<Vec<Read>, HistoryError> {
    let parts = |Listed { name, subscription, consumer }| ((name, subscription), consumer);
    let (subscriptions, consumers): (Vec<_>, Vec<_>) = listed.into_iter().map(parts).unzip();
    let mut lags = Lags::of(subject, revision, subscriptions);
    let look = |store: &Store, lags: &Lags| match past {
        Some(past) => Ok(lags.look(store.view_at(past)?, true)),
        None => Ok(lags.look(store.view(), false)),
    };
    while lags.count(app.node.read(|store| look(store, &lags))?) {
        tokio::task::yield_now().await;
    }
    let read = |((name, subscription, lag), consumer)| Read { name, subscription, lag, consumer };
    Ok(lags.done().zip(consumers).map(read).collect())
}

/// Reads one subscription from this node's state. Also returns the revision that was read.
///
/// # Errors
/// There is no such subscription.
pub async fn read(app: &App, name: &Name) -> Result<(Read, Revision), Fault> {
    let (listed, revision) =
        app.node.read(|store| (Listed::of(store.view(), name.clone()), store.revision()));
    let counted = count(app, &name.subject, revision, None, listed.into_iter().collect()).await?.pop();
    Ok((counted.ok_or_else(|| not_found(name).at_revision(revision))?, revision))
}

/// Creates a subscription, or updates its settings.
///
/// # Errors
/// The topic or pattern has too many subscriptions.
pub async fn subscribe(
    app: &App,
    caller: Caller,
    name: Name,
    settings: Settings,
    begin: Begin,
) -> Result<Done<Subscribed>, Fault> {
    begin.check(app, &caller, &name.subject, "from").await?;
    let start = start(app, &caller, &name, begin).await?;
    let done = app.run(caller, Operation::Subscribe(name.clone(), settings, start)).await?;
    let Outcome::Subscribed(is_new, _) = done.outcome else { return Err(Fault::odd(&done.outcome)) };
    let subscription = known(app, &name, done.revision).await?;
    Ok(done.map(|_| Subscribed { is_new, subscription }))
}

/// Deletes a subscription.
///
/// # Errors
/// There is no such subscription.
pub async fn unsubscribe(app: &App, caller: Caller, name: Name) -> Result<Done<()>, Fault> {
    Ok(app.run(caller, Operation::Unsubscribe(name)).await?.map(|_| ()))
}

/// Moves a subscription to another position, and forgets its deliveries in flight.
///
/// # Errors
/// There is no such subscription.
pub async fn seek(app: &App, caller: Caller, name: Name, to: Begin) -> Result<Done<Read>, Fault> {
    to.check(app, &caller, &name.subject, "to").await?;
    let start = start(app, &caller, &name, to).await?;
    let done = app.run(caller, Operation::Seek(name.clone(), start)).await?;
    let subscription = known(app, &name, done.revision).await?;
    Ok(done.map(|_| subscription))
}

/// Acknowledges, requeues or renews deliveries.
///
/// # Errors
/// There is no such subscription.
pub async fn settle(
    app: &App,
    caller: Caller,
    name: Name,
    receipts: Vec<Receipt>,
    how: Settle,
) -> Result<Done<Settled>, Fault> {
    app.run(caller, Operation::Settle(name, receipts, how)).await?.and_then(|outcome| match outcome {
        Outcome::Settled(settled, visibility) => Ok(Settled { settled, visibility }),
        other => Err(Fault::odd(&other)),
    })
}

/// Resolves the start position. Positions that depend on retained messages are looked up here, so that the entry costs
/// the same for any position. For the newest message, the entry searches again among those published since.
async fn start(app: &App, caller: &Caller, name: &Name, begin: Begin) -> Result<Start, Fault> {
    match begin {
        Begin::New => return Ok(Start::New),
        Begin::First => return Ok(Start::First),
        Begin::After(_) | Begin::Last | Begin::Seq(_) | Begin::Time(_) => {}
    }
    app.barrier(caller.deadline).await?;
    let place = begin.place(app, &name.subject).await;
    let decided = begin == Begin::Last && app.node.read(Store::level) >= Level::TWO;
    Ok(if decided { Start::Last(place) } else { Start::After(place) })
}

/// Reads the subscription after this node has applied `revision`.
async fn known(app: &App, name: &Name, revision: Revision) -> Result<Read, Fault> {
    app.catch_up(revision).await?;
    Ok(read(app, name).await?.0)
}

fn not_found(name: &Name) -> Fault {
    let Name { subject, name } = name;
    let detail = format!("no such subscription topic={subject} subscription={name}");
    Fault::new(coracle_api::Code::SubscriptionNotFound, detail)
        .with("topic", subject)
        .with("subscription", name)
}
