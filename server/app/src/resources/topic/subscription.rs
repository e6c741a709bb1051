//! Creates, reads, seeks and deletes durable subscriptions, and settles their deliveries.

use coracle_api::Span;
use coracle_recipes::queue::HeldBack;
use coracle_recipes::topic::{
    self, Lag, LagCounter, Operation, Outcome, PendingLag, Receipt, SettingsChange, Settle, Start,
    Subscription, SubscriptionName,
};
use coracle_store::{FeatureLevel, HistoryError, Millis, Revision, SessionId, View};

use super::forwarding;
use super::messages::TopicStart;
use crate::request::objects::{ListNames, ObjectLister, ReadObject};
use crate::request::visibility::Visibility;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// A subscription whose lag has not been counted yet.
#[derive(Debug)]
pub struct ListedSubscription {
    subscription: PendingLag,
    status: SubscriptionStatus,
}

/// What a subscription's record does not tell.
#[derive(Debug)]
pub struct SubscriptionStatus {
    /// The consumer of an exclusive subscription.
    pub consumer: Option<SessionId>,
    /// See [`topic::busy_consumers`].
    pub busy_consumers: Vec<String>,
    /// Why the queue of a forwarding subscription does not take its next message.
    pub held_back: Option<HeldBack>,
    /// Whether a forwarding subscription has lost messages that its count of gaps does not include yet.
    pub has_uncounted_gap: bool,
    /// See [`topic::lost_messages`].
    pub lost: u64,
}

/// A subscription as clients see it.
#[derive(Debug)]
pub struct SubscriptionSnapshot {
    pub name: SubscriptionName,
    pub subscription: Subscription,
    pub lag: Lag,
    pub status: SubscriptionStatus,
}

/// The result of [`subscribe`].
#[derive(Debug)]
pub struct Subscribed {
    pub is_new: bool,
    pub subscription: SubscriptionSnapshot,
}

/// The result of [`settle`].
#[derive(Debug)]
pub struct SubscriptionSettled {
    /// For each receipt, whether it was of a current delivery.
    pub settled: Vec<bool>,
    /// The new visibility timeout of renewed deliveries.
    pub visibility: Option<Millis>,
    /// For each receipt of a renewal, the time until its visibility timeout ends. Otherwise empty.
    pub visibility_left: Vec<Option<Span>>,
}

impl ListedSubscription {
    fn of(view: View<'_>, name: SubscriptionName) -> Option<Self> {
        let subscription = PendingLag::read(view, name)?;
        let PendingLag { name, subscription: stored, .. } = &subscription;
        let status = SubscriptionStatus {
            consumer: topic::consumer(view, name).map(|(session, ..)| session),
            busy_consumers: topic::busy_consumers(view, name),
            held_back: topic::held_back(view, name),
            has_uncounted_gap: stored.settings.forward_to.is_some() && stored.has_unreported_gap(view, name),
            lost: topic::lost_messages(view, name, stored).map_or(0, |lost| lost.count),
        };
        Some(Self { subscription, status })
    }
}

/// A lister for the subscriptions of a topic or pattern. [`count_lag`] adds the lag to a page of them.
#[must_use]
pub fn list(subject: &str) -> ObjectLister<impl ListNames, impl ReadObject<ListedSubscription>> {
    let names =
        move |view: View<'_>, after: Option<&str>, limit| topic::subscriptions(view, subject, after, limit);
    let show = move |view: View<'_>, name: &str| {
        ListedSubscription::of(view, SubscriptionName { subject: subject.into(), name: name.into() })
    };
    ObjectLister { names, read: show, scanned_recipe: None }
}

/// Counts the lag of subscriptions that were listed at `revision`, in many short reads of the state. With `past`, it
/// reads that historical revision.
///
/// # Errors
/// The revision `past` cannot be read.
pub async fn count_lag(
    app: &App,
    subject: &str,
    revision: Revision,
    past: Option<Revision>,
    listed: Vec<ListedSubscription>,
) -> Result<Vec<SubscriptionSnapshot>, HistoryError> {
    let parts = |ListedSubscription { subscription, status }| (subscription, status);
    let (subscriptions, statuses): (Vec<_>, Vec<_>) = listed.into_iter().map(parts).unzip();
    let mut lags = LagCounter::of(subject, revision, subscriptions);
    let mut reader = past.map(|past| app.node.pinned_reader(Some(past)));

    loop {
        let batch = match &mut reader {
            Some(reader) => reader.read(|view| lags.scan(view, true)).await?,
            None => app.node.read(|store| lags.scan(store.view(), false)),
        };
        if !lags.count(batch) {
            break;
        }
        tokio::task::yield_now().await;
    }

    let read = |((name, subscription, lag), status)| SubscriptionSnapshot { name, subscription, lag, status };
    Ok(lags.finish().zip(statuses).map(read).collect())
}

/// Reads one subscription from this node's state. Also returns the revision that was read.
///
/// # Errors
/// There is no such subscription.
pub async fn read(app: &App, name: &SubscriptionName) -> Result<(SubscriptionSnapshot, Revision), ApiError> {
    let (listed, revision) =
        app.node.read(|store| (ListedSubscription::of(store.view(), name.clone()), store.revision()));
    let counted = count_lag(app, &name.subject, revision, None, listed.into_iter().collect()).await?.pop();
    Ok((counted.ok_or_else(|| not_found(name).at_revision(revision))?, revision))
}

/// Creates a subscription, or updates its settings.
///
/// # Errors
/// The topic or pattern has too many subscriptions, or a new filter would discard a backlog.
pub async fn subscribe(
    app: &App,
    caller: Caller,
    name: SubscriptionName,
    change: SettingsChange,
    begin: TopicStart,
) -> Result<AppReply<Subscribed>, ApiError> {
    begin.check(app, &caller, &name.subject, "from").await?;
    let start = start(app, &caller, &name, begin).await?;
    forwarding::finish_for(app, &caller, &name).await?;
    if let Some(filter) = &change.filter {
        super::filter::check_backlog(app, &caller, &name, filter).await?;
    }

    if change.resets_filter.or(change.resets_dead_letter).is_some() {
        app.require_rule(FeatureLevel::changes_single_settings, caller.deadline).await?;
    }

    let done = app.run_recipe(caller, Operation::Declare { name: name.clone(), change, start }).await?;
    let Outcome::Subscribed { is_new, .. } = done.outcome else {
        return Err(ApiError::unexpected_outcome(&done.outcome));
    };
    let subscription = read_after(app, &name, done.revision).await?;
    Ok(done.map(|_| Subscribed { is_new, subscription }))
}

/// Deletes a subscription.
///
/// # Errors
/// There is no such subscription.
pub async fn unsubscribe(
    app: &App,
    caller: Caller,
    name: SubscriptionName,
) -> Result<AppReply<()>, ApiError> {
    forwarding::finish_for(app, &caller, &name).await?;
    Ok(app.run_recipe(caller, Operation::Unsubscribe(name)).await?.map(|_| ()))
}

/// Moves a subscription to another position, and forgets its deliveries in flight.
///
/// # Errors
/// There is no such subscription.
pub async fn seek(
    app: &App,
    caller: Caller,
    name: SubscriptionName,
    to: TopicStart,
) -> Result<AppReply<SubscriptionSnapshot>, ApiError> {
    to.check(app, &caller, &name.subject, "to").await?;
    let start = start(app, &caller, &name, to).await?;
    forwarding::finish_for(app, &caller, &name).await?;
    let done = app.run_recipe(caller, Operation::Seek(name.clone(), start)).await?;
    let subscription = read_after(app, &name, done.revision).await?;
    Ok(done.map(|_| subscription))
}

/// Acknowledges, requeues or renews deliveries.
///
/// # Errors
/// There is no such subscription.
pub async fn settle(
    app: &App,
    caller: Caller,
    name: SubscriptionName,
    receipts: Vec<Receipt>,
    how: Settle,
) -> Result<AppReply<SubscriptionSettled>, ApiError> {
    let received = caller.received;
    let renewed = matches!(how, Settle::Renew(_)).then(|| (name.clone(), receipts.clone()));
    let done = app.run_recipe(caller, Operation::Settle { name, receipts, how }).await?;
    let AppReply { revision, replayed, outcome: Outcome::Settled { were_current: settled, visibility } } =
        done
    else {
        return Err(ApiError::unexpected_outcome(&done.outcome));
    };

    let mut visibility_left = Vec::new();
    if let Some((name, receipts)) = renewed {
        // A renewed delivery of a subscription always has a timeout.
        let read = |view: View<'_>, index: usize| match topic::visibility_end(view, &name, receipts[index]) {
            None => Visibility::Ended,
            until => Visibility::Until(until),
        };
        let current = AppReply { revision, replayed, outcome: &*settled };
        visibility_left = app.renewed_visibility(current, visibility, received, read).await?;
    }
    Ok(AppReply { revision, replayed, outcome: SubscriptionSettled { settled, visibility, visibility_left } })
}

/// Returns the receipts of the deliveries that are attached to a session, from this node's state.
///
/// # Errors
/// The session has ended, or there is no such subscription.
pub fn receipts(
    app: &App,
    name: &SubscriptionName,
    session: SessionId,
) -> Result<(Vec<Receipt>, Revision), ApiError> {
    let read = |view: View<'_>| topic::subscription(view, name).map(|_| topic::receipts(view, name, session));
    let (receipts, revision) = app.read_in_session(session, read)?;
    Ok((receipts.ok_or_else(|| not_found(name).at_revision(revision))?, revision))
}

/// Resolves the start position. Positions that depend on retained messages are looked up here, so that the entry costs
/// the same for any position. For the newest message, the entry searches again among those published since.
async fn start(
    app: &App,
    caller: &Caller,
    name: &SubscriptionName,
    begin: TopicStart,
) -> Result<Start, ApiError> {
    match begin {
        TopicStart::New => return Ok(Start::New),
        TopicStart::First => return Ok(Start::First),
        TopicStart::After(_) | TopicStart::Last | TopicStart::Seq(_) | TopicStart::Time(_) => {}
    }
    app.read_barrier(caller.deadline).await?;
    let place = begin.position_before(app, &name.subject).await;
    Ok(if begin == TopicStart::Last { Start::Last(place) } else { Start::After(place) })
}

/// Reads the subscription after this node has applied `revision`.
async fn read_after(
    app: &App,
    name: &SubscriptionName,
    revision: Revision,
) -> Result<SubscriptionSnapshot, ApiError> {
    app.catch_up(revision).await?;
    Ok(read(app, name).await?.0)
}

fn not_found(name: &SubscriptionName) -> ApiError {
    let SubscriptionName { subject, name } = name;
    let detail = format!("no such subscription topic={subject} subscription={name}");
    ApiError::new(coracle_api::ErrorCode::SubscriptionNotFound, detail)
        .with("topic", subject)
        .with("subscription", name)
}
