//! The rules for topics and their subscriptions. Finding a subscription's lag takes several reads of the state.

use coracle_api::AttentionItem;
use coracle_raft::node::PinnedReader;
use coracle_recipes::queue::HeldBack;
use coracle_recipes::topic::{
    self, LagCounter, LostMessages, Overflow, PendingLag, Subscription, SubscriptionName,
};
use coracle_store::{HistoryError, Revision, Timestamp, View};

use super::losses::dismissible;
use super::{Assessment, Cutoff, Kind, Rules, Subject, quantity, quoted, shell_word};

/// The number of subscriptions that are read per acquisition of the state lock.
const BATCH_SIZE: usize = 32;

/// Assesses a topic or pattern at the reader's revision `at`. Of the subscriptions that lag, it judges the one with the
/// oldest message. Adds the number of times that it yields to `slices`.
///
/// # Errors
/// The revision cannot be read.
pub(crate) async fn assess(
    rules: &Rules,
    reader: &mut PinnedReader,
    name: &str,
    at: Revision,
    slices: &mut usize,
) -> Result<Assessment, HistoryError> {
    let subject = Subject::new(topic::NAME, name);
    let (full, large) = reader.read(|view| (full(view, subject), fills_quota(rules, view, subject))).await?;

    let mut subscriptions = Vec::<PendingLag>::new();
    let mut findings = Findings::default();
    loop {
        let after = subscriptions.last().map(|it| &*it.name.name);
        let (batch, found) = reader.read(|view| read_batch(view, subject, after)).await?;
        let is_last = batch.len() < BATCH_SIZE;
        findings.extend(found);
        subscriptions.extend(batch);
        if is_last {
            break;
        }

        *slices += 1;
        tokio::task::yield_now().await;
    }

    let Findings { dead, lost, requeued } = findings;
    let lags = count_lags(reader, name, at, subscriptions, slices).await?;
    let is_notable = lags.has_found_lag();
    let lagging = lags.finish().filter_map(|(name, it, lag)| Some((lag.oldest?, name, it)));
    let oldest = lagging.chain(requeued).min_by_key(|(since, _, it)| (*since, it.in_flight));
    let is_denied = |view: View<'_>| {
        oldest.as_ref().is_some_and(|(_, name, _)| topic::held_back(view, name) == Some(HeldBack::Denied))
    };
    let is_denied = reader.read(is_denied).await?;
    let lag = oldest.and_then(|(since, name, it)| lag(rules, subject, &name, &it, since, is_denied));

    let problems = [full, large, lag].into_iter().flatten().chain(lost).chain(dead).collect();
    Ok(Assessment { problems, is_notable })
}

/// What the records of a topic's subscriptions show, without counting their lags.
#[derive(Default)]
struct Findings {
    dead: Option<AttentionItem>,
    lost: Vec<AttentionItem>,
    /// The subscriptions with requeued messages, such as those of a crashed consumer, each with the oldest one's time.
    requeued: Vec<(Timestamp, SubscriptionName, Subscription)>,
}

impl Findings {
    fn extend(&mut self, later: Self) {
        self.dead = self.dead.take().or(later.dead);
        self.lost.extend(later.lost);
        self.requeued.extend(later.requeued);
    }
}

fn read_batch(view: View<'_>, subject: Subject<'_>, after: Option<&str>) -> (Vec<PendingLag>, Findings) {
    let read = |own: String| {
        PendingLag::read(view, SubscriptionName { subject: subject.name.into(), name: own.into() })
    };
    let batch: Vec<_> =
        topic::subscriptions(view, subject.name, after, BATCH_SIZE).into_iter().filter_map(read).collect();

    let mut findings = Findings::default();
    for PendingLag { name, subscription, .. } in &batch {
        findings.dead = findings.dead.or_else(|| dead_letters(view, subject, name, subscription));
        findings.lost.extend(lost_messages(view, subject, name, subscription));
        if subscription.returned > 0
            && let Some(since) = topic::oldest_requeued(view, name)
        {
            findings.requeued.push((since, name.clone(), subscription.clone()));
        }
    }
    (batch, findings)
}

/// Counts the lags of a topic's subscriptions, until the oldest message that one of them lacks is found.
async fn count_lags(
    reader: &mut PinnedReader,
    name: &str,
    at: Revision,
    subscriptions: Vec<PendingLag>,
    slices: &mut usize,
) -> Result<LagCounter, HistoryError> {
    let mut has_more = !subscriptions.is_empty();
    let mut lags = LagCounter::of(name, at, subscriptions);
    while has_more && !lags.has_found_oldest() {
        let batch = reader.read(|view| lags.scan(view, view.is_past())).await?;
        has_more = lags.count(batch);
        *slices += 1;
        tokio::task::yield_now().await;
    }
    Ok(lags)
}

/// Names the subscription that a large topic is waiting for. Handled messages that give way are no problem.
fn fills_quota(rules: &Rules, view: View<'_>, subject: Subject<'_>) -> Option<AttentionItem> {
    let details = topic::read(view, subject.name)?;
    let bytes = details.log?.bytes;
    let lower_limits = rules.fills_quota(subject, bytes, "Lower its retention limits")?;

    let Some(name) = topic::awaiting_subscription(view, subject.name) else {
        return (!topic::gives_way(view, subject.name)).then_some(lower_limits);
    };
    let remedy = format!(
        "Its messages are waiting for the subscription {} of {}. Consume or delete that subscription, or limit the topic",
        quoted(&name.name),
        quoted(&name.subject)
    );
    let mut problem = rules.fills_quota(subject, bytes, &remedy)?;
    problem.subscription = (*name.subject == *subject.name).then(|| name.name.into());
    Some(problem)
}

/// A topic is full if it has no room for another message of its average size, and has no handled message to remove.
fn full(view: View<'_>, subject: Subject<'_>) -> Option<AttentionItem> {
    let details = topic::read(view, subject.name)?;
    let log = details.log?;
    let retention = details.retention.filter(|it| it.overflow == Overflow::Reject)?;
    let can_make_room = log.unretired_bytes() > 0
        && topic::gives_way(view, subject.name)
        && topic::awaiting_subscription(view, subject.name).is_none();
    if can_make_room {
        return None;
    }

    let is_full = retention.max_messages.is_some_and(|max| log.count >= max)
        || retention.max_bytes.is_some_and(|max| log.bytes + log.bytes / log.count.max(1) > max);
    let text = format!(
        "is full, and rejects new messages. Raise the limits that {} shows.",
        subject.command("config")
    );
    is_full.then(|| subject.problem(Kind::Full, None, &text))
}

fn lag(
    rules: &Rules,
    subject: Subject<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
    since: Timestamp,
    is_denied: bool,
) -> Option<AttentionItem> {
    let is_consumed = subscription.in_flight > 0 || subscription.last_read > Some(rules.stalled.time);
    let (kind, cutoff, state) = if is_denied {
        (
            Kind::Backlog,
            Cutoff { time: rules.now, ..rules.stalled },
            "whose author's roles may no longer read the topic or write the queue. Grant that again, set the subscription again with other credentials, or delete it",
        )
    } else if subscription.settings.forward_to.is_some() {
        (
            Kind::Backlog,
            rules.stalled,
            "whose queue takes no more messages. Make room in that queue, or raise the limits of the roles that forward into it",
        )
    } else if is_consumed {
        (
            Kind::Backlog,
            rules.backlog,
            "whose consumers do not keep up. Check that none hangs, or start more of them",
        )
    } else {
        (
            Kind::NoConsumer,
            rules.stalled,
            "with messages but no consumer. Start one, or delete the subscription",
        )
    };

    let text = format!(
        "has a subscription, {}, {state}. {} shows the lag.",
        quoted(&name.name),
        subject.command("subscription ls")
    );
    (since <= cutoff.time).then(|| of_subscription(name, subject.problem(kind, Some(since), &text)))
}

fn of_subscription(name: &SubscriptionName, mut problem: AttentionItem) -> AttentionItem {
    problem.subscription = Some(name.name.to_string());
    problem
}

fn lost_messages(
    view: View<'_>,
    subject: Subject<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
) -> Option<AttentionItem> {
    let LostMessages { count, since } = topic::lost_messages(view, name, subscription)?;
    let messages = if count > 0 { quantity(count, "message") } else { "messages".to_owned() };
    let remedy = if subscription.settings.forward_to.is_some() {
        "Make room in its queue, raise the limits of the roles that forward into it"
    } else if subscription.dead > 0 {
        "Check its consumers, read its dead letters sooner"
    } else {
        "Check its consumers"
    };

    let text = format!(
        "has a subscription, {}, that has lost {messages} to retention or a TTL. {remedy}, or keep messages longer.",
        quoted(&name.name)
    );
    let problem = of_subscription(name, subject.problem(Kind::DroppedMessages, since, &text));

    let command =
        |words: &str| subject.command(&format!("{words} --subscription={}", shell_word(&name.name)));
    Some(dismissible(problem, Some(count).filter(|count| *count > 0), command))
}

/// A subscription's count of dead letters never decreases, so they count only until their topic is empty or deleted.
fn dead_letters(
    view: View<'_>,
    subject: Subject<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
) -> Option<AttentionItem> {
    if subscription.dead == 0 {
        return None;
    }

    let named = subscription.settings.dead_letter.as_deref();
    let holder = named.map_or_else(|| topic::dead_letter(name), str::to_owned);
    let (seq, since) = topic::read(view, &holder)?.first?;

    // Subscriptions share that topic, and the dead letters of this one may be gone.
    let origin = topic::message(view, &holder, seq).and_then(|it| it.message.dead).map(|it| it.subscription);
    let origin = origin.filter(|origin| origin.subject == name.subject);
    let concerned = origin.as_ref().unwrap_or(name);
    let source = origin
        .as_ref()
        .map_or_default(|origin| format!(", the oldest from the subscription {}", quoted(&origin.name)));

    if named.is_some() {
        // That topic may hold other messages, and the caller may not be allowed to read it.
        let text = format!(
            "has had dead letters{source}. Read them in the subscription's dead_letter topic, and fix the cause."
        );
        return Some(of_subscription(concerned, subject.problem(Kind::DeadLetters, None, &text)));
    }

    let text = format!(
        "has dead letters{source}. Read why with {}, and fix the cause. They stay in the topic {} until you consume or delete it. \
         To retry failed messages, let the subscription forward into a queue.",
        Subject::new(topic::NAME, &holder).command("sub --from first"),
        quoted(&holder)
    );
    Some(of_subscription(concerned, subject.problem(Kind::DeadLetters, Some(since), &text)))
}
