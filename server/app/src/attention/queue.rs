//! The rules for queues.

use coracle_api::AttentionItem;
use coracle_recipes::losses::{self, Loss, Object};
use coracle_recipes::queue::barrier::OnBreak;
use coracle_recipes::queue::{self, DEAD_LETTER_SUFFIX, Overflow, Statistics, Throttle};
use coracle_store::limits::KEY_OVERHEAD;
use coracle_store::{Timestamp, View};

use super::losses::dismissible;
use super::{Assessment, Cutoff, Kind, Rules, Subject, generation, quantity};
use crate::auth::ReadFilter;

struct Queue<'a> {
    rules: &'a Rules,
    view: View<'a>,
    subject: Subject<'a>,
    statistics: Statistics,
}

pub(super) fn assess(rules: &Rules, view: View<'_>, name: &str, filter: Option<&ReadFilter>) -> Assessment {
    let Some(statistics) = queue::read(view, name) else { return Assessment::default() };
    let queue = Queue { rules, view, subject: Subject::new(queue::NAME, name), statistics };

    let hung = queue.hung_delivery();
    // A hung worker is the likely cause of a backlog, and starting more workers would be the wrong remedy.
    let waiting = queue.waiting_messages(hung.is_none());
    let problems = [
        queue.full(),
        queue.fills_quota(),
        hung,
        waiting,
        queue.dropped_messages(),
        queue.dead_letters(filter),
        queue
            .statistics
            .config
            .barrier
            .as_ref()
            .and_then(|_| generation::problem(rules, view, queue.subject)),
    ];

    Assessment {
        problems: problems.into_iter().flatten().collect(),
        is_notable: queue.statistics.config.paused || queue.statistics.dead > 0,
    }
}

impl Queue<'_> {
    fn length(&self) -> u64 {
        let Statistics { ready, blocked, delayed, in_flight, held, .. } = self.statistics;
        ready + blocked + delayed + in_flight + held
    }

    fn full(&self) -> Option<AttentionItem> {
        let config = &self.statistics.config;
        let rejects = config.overflow == Overflow::Reject || config.barrier.is_some();
        let bytes = self.statistics.bytes;
        let by_length = config.max_length.filter(|max| self.length() >= *max).map(|max| ("max_length", max));
        // It has no room for another message of its average size.
        let by_size = config.max_bytes.filter(|max| bytes + bytes / self.length().max(1) > *max);
        let (limit, max) = by_length.or(by_size.map(|max| ("max_bytes", max))).filter(|_| rejects)?;

        let remedy = if config.paused { "Resume it" } else { "Check its consumers" };
        let text = format!("is full, and rejects new messages. {remedy}, or raise its {limit} of {max}.");
        Some(self.subject.problem(Kind::Full, None, &text))
    }

    fn fills_quota(&self) -> Option<AttentionItem> {
        // A message has two keys, each with the queue's name and about 24 bytes of its ID and attributes.
        let overhead = 2 * (KEY_OVERHEAD + self.subject.name.len() + 24) as u64;
        let bytes = self.statistics.bytes + self.length() * overhead;
        self.rules.fills_quota(self.subject, bytes, "Consume or purge it, and set its max_length")
    }

    fn hung_delivery(&self) -> Option<AttentionItem> {
        let Self { rules, view, subject, statistics } = self;
        let (receipt, since) = queue::overdue_delivery(*view, subject.name, statistics, rules.now)?;
        let text = format!(
            "has had message {} in flight for over ten visibility timeouts. {} shows it, and the `owner` of its \
             worker if that has one. If the worker hangs, restart it, or requeue the message on the queue's page in the \
             console. If such long jobs are normal, raise the queue's visibility timeout.",
            receipt.id,
            subject.command("peek --state in-flight")
        );
        Some(subject.problem(Kind::HungDelivery, Some(since), &text))
    }

    /// Explains why ready messages have not been delivered for too long. Dead letters are expected to wait.
    fn waiting_messages(&self, reports_backlog: bool) -> Option<AttentionItem> {
        let Statistics { ready, in_flight, waiting, consumer, throttle, .. } = self.statistics;
        if ready == 0 || self.subject.name.ends_with(DEAD_LETTER_SUFFIX) {
            return None;
        }

        let (kind, cause) = match throttle {
            Some(Throttle::Paused) => {
                (Kind::Paused, format!("but is paused. Resume it with {}.", self.subject.command("resume")))
            }
            Some(Throttle::Rate(next)) if next > self.rules.now => {
                (Kind::Backlog, "and its rate holds them back. Raise the rate, or send less.".to_owned())
            }
            Some(Throttle::MaxInFlight) => (
                Kind::Backlog,
                "and its max_in_flight holds them back. Raise that limit, or send less.".to_owned(),
            ),
            _ if in_flight == 0 && consumer.is_some() => (
                Kind::NoConsumer,
                "but its single active consumer does not receive. Restart that consumer.".to_owned(),
            ),
            _ if in_flight == 0 && waiting == 0 => (
                Kind::NoConsumer,
                "but no consumer is waiting or working. Start a worker, or check why the workers stopped or poll so rarely.".to_owned(),
            ),
            _ => (Kind::Backlog, "and its consumers do not keep up. Check that none hangs, or start more.".to_owned()),
        };
        if kind == Kind::Backlog && !reports_backlog {
            return None;
        }

        let since =
            self.ready_since(if kind == Kind::Backlog { self.rules.backlog } else { self.rules.stalled })?;
        Some(self.subject.problem(
            kind,
            Some(since),
            &format!("has {} ready, {cause}", quantity(ready, "message")),
        ))
    }

    /// A message that was delayed, retried or blocked is old, but has not been ready for long. The revision shows that.
    fn ready_since(&self, cutoff: Cutoff) -> Option<Timestamp> {
        self.statistics.oldest.filter(|oldest| *oldest <= cutoff.time)?;
        let messages = queue::longest_ready(self.view, self.subject.name).into_iter();
        messages
            .filter(|it| it.since <= cutoff.time && it.revision <= cutoff.revision)
            .map(|it| it.since)
            .min()
    }

    fn dropped_messages(&self) -> Option<AttentionItem> {
        if self.statistics.dropped == 0 {
            return None;
        }

        let subject = self.subject;
        let remedy = if subject.name.ends_with(DEAD_LETTER_SUFFIX) {
            "Redrive dead letters sooner, or raise its retention"
        } else if self.statistics.config.barrier.as_ref().is_some_and(|it| it.on_break == OnBreak::Drop) {
            "Check why generations break, or set on_break to dead_letter. Also check its retention"
        } else if self.statistics.config.barrier.is_some() {
            "Check whether its producers' sessions or TTLs end before the release. Also check its consumers and retention"
        } else {
            "Check its consumers, or raise its retention or the messages' TTL"
        };

        let Loss { messages, since } = losses::read(self.view, &Object::Queue(subject.name.into()))?;
        let text = format!("has lost {} that nothing had consumed. {remedy}.", quantity(messages, "message"));
        let problem = subject.problem(Kind::DroppedMessages, Some(since), &text);
        Some(dismissible(problem, Some(messages), |words| subject.command(words)))
    }

    /// The messages in `NAME.dead` are normally reported for the queue `NAME`. They are reported for `NAME.dead` itself
    /// if `NAME` no longer exists, has another dead-letter queue, or is hidden from the caller.
    fn dead_letters(&self, filter: Option<&ReadFilter>) -> Option<AttentionItem> {
        let Self { view, subject, statistics, .. } = self;

        let reports_them = |origin: &str| {
            filter.is_none_or(|filter| filter.allows_queue(origin))
                && queue::read(*view, origin)
                    .is_some_and(|it| it.dead_letter.as_deref() == Some(subject.name))
        };
        let is_orphan =
            subject.name.strip_suffix(DEAD_LETTER_SUFFIX).is_some_and(|origin| !reports_them(origin));

        let (count, since, peek) = match &statistics.dead_letter {
            _ if is_orphan && self.length() > 0 => (self.length(), statistics.oldest, "peek"),
            Some(holder) if holder.strip_suffix(DEAD_LETTER_SUFFIX) != Some(subject.name) => {
                return self.shared_dead_letters();
            }
            Some(holder) if statistics.dead > 0 => {
                let since = queue::backlog(*view, holder).and_then(|it| it.oldest);
                (statistics.dead, since, "peek --state dead")
            }
            _ => return None,
        };

        let text = format!(
            "has {}. Read why with {}, fix the cause, and retry with {}.",
            quantity(count, "dead letter"),
            subject.command(peek),
            subject.command("redrive")
        );
        Some(subject.problem(Kind::DeadLetters, since, &text))
    }

    /// A dead-letter queue with another name may be shared, and a redrive would retry the other queues' messages too.
    fn shared_dead_letters(&self) -> Option<AttentionItem> {
        let Statistics { dead, totals, .. } = self.statistics;
        (dead > 0 && totals.is_none_or(|totals| totals.dead > 0)).then(|| {
            let text = format!(
                "has had dead letters, and its dead-letter queue is not empty. Read why with {}, fix the cause, and \
                 retry those that came from this queue.",
                self.subject.command("peek --state dead")
            );
            self.subject.problem(Kind::DeadLetters, None, &text)
        })
    }
}
