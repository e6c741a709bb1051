//! Skips the messages that a subscription does not receive, so that its cost follows its own messages.
//!
//! A scan visits every message of its topic or, for a pattern, every publish of all topics. Once it has found nothing for
//! a while, the next match is looked up instead: in each topic that the subject matches, under each message key that the
//! filter matches. If there are too many of those, the scan continues.

use coracle_store::{Key, Record, View};

use super::log::{self, BY_KEY, TopicHandle, decoded, last_number};
use super::position::MessagePosition;
use super::read::{self, MessageMetadata, ScanLimits, TopicScan};
use super::subject;
use super::subscription::{Subscription, SubscriptionName};
use crate::shared::names;

/// The number of messages and publishes that are scanned without a match before the next match is looked up.
const STRIDE: usize = 32;

/// The number of topics and message keys that may still be looked up.
pub(super) struct Lookups(usize);

impl Default for Lookups {
    fn default() -> Self {
        Self(2_048)
    }
}

impl Lookups {
    pub fn raise_to(&mut self, minimum: usize) {
        self.0 = self.0.max(minimum);
    }
}

/// The lookups are used up.
struct TooManyNames;

/// Returns a subscription's messages after a position. `limits.scanned` does not include the skipped ones.
///
/// From feature level 12, it includes those whose TTL has ended, which a cursor must not pass without counting them.
pub(super) fn matching(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
    after: MessagePosition,
    limits: ScanLimits,
) -> TopicScan {
    matching_within(view, name, subscription, after, limits, &mut Lookups::default())
}

/// Like [`matching`], for a caller whose reads share the lookups.
pub(super) fn matching_within(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
    after: MessagePosition,
    limits: ScanLimits,
    lookups: &mut Lookups,
) -> TopicScan {
    let hides_dead_letters = subject::hides_dead_letters(view, &name.subject);
    let wanted = |head: &MessageMetadata<'_>| {
        !(hides_dead_letters && head.dead.is_some())
            && subscription.accepts(name, head.key, head.dead.as_ref())
    };
    let mut search = Search { view, filter: subscription.settings.filter.as_deref(), lookups };
    let mut all = TopicScan { found: Vec::new(), upto: after, scanned: 0, end: false };
    let mut left = limits;

    while !all.end && left.messages > 0 && left.bytes > 0 && left.scanned > 0 {
        let stride = ScanLimits { scanned: left.scanned.min(STRIDE), ..left };
        let TopicScan { found, upto, scanned, end } =
            read::matching(view, &name.subject, all.upto, stride, wanted);

        left.messages -= found.len();
        left.bytes = left.bytes.saturating_sub(found.iter().map(|it| it.message.body.len()).sum());
        left.scanned -= scanned;
        all.upto = upto;
        if found.is_empty() && !end {
            all.upto = search.before_next_match(&name.subject, upto).unwrap_or(upto);
        }
        all.found.extend(found);
        all.scanned += scanned;
        all.end = end;
    }

    all
}

struct Search<'a> {
    view: View<'a>,
    filter: Option<&'a str>,
    lookups: &'a mut Lookups,
}

impl Search<'_> {
    /// Returns the position just before the first match after `after`, or the end if there is none.
    fn before_next_match(
        &mut self,
        subject: &str,
        after: MessagePosition,
    ) -> Result<MessagePosition, TooManyNames> {
        if !subject::is_pattern(subject) {
            let topic = TopicHandle::new(subject);
            let end = topic.newest(self.view).map_or(after.seq, |(seq, _)| seq);
            let seq = self.next_in_topic(&topic, after.seq)?.map_or(end, |next| next - 1);
            return Ok(if seq > after.seq { MessagePosition::after_seq(seq) } else { after });
        }

        let skipped = match self.next_in_pattern(subject, after)? {
            Some(next) => Some(next.just_before()),
            None => log::publications_back(self.view, None).next().map(|(id, publication)| MessagePosition {
                revision: id.revision,
                number: id.number,
                seq: publication.first + publication.count - 1,
            }),
        };
        Ok(skipped.map_or(after, |skipped| skipped.max(after)))
    }

    fn next_in_pattern(
        &mut self,
        pattern: &str,
        after: MessagePosition,
    ) -> Result<Option<MessagePosition>, TooManyNames> {
        let mut first: Option<MessagePosition> = None;
        let mut last: Option<String> = None;

        while let Some(name) =
            read::names(self.view, subject::literal_prefix(pattern), last.as_deref(), 1).pop()
        {
            self.count_lookup()?;
            let topic = TopicHandle::new(last.insert(name));
            if subject::covers(pattern, topic.name)
                && let Some(passed) = self.last_seq_up_to(&topic, after)
                && let Some(seq) = self.next_in_topic(&topic, passed)?
                && let Some(record) = topic.message(self.view, seq)
            {
                first = first.into_iter().chain([position_of(seq, record)]).min();
            }
        }

        Ok(first)
    }

    /// Returns the seq that separates a topic's messages up to a position from those after it, unless none is after it.
    fn last_seq_up_to(&self, topic: &TopicHandle<'_>, position: MessagePosition) -> Option<u64> {
        let is_later = |(seq, record): (u64, &Record)| position_of(seq, record) > position;
        let (newest, _) = topic.newest(self.view).filter(|newest| is_later(*newest))?;
        let (oldest, _) = topic.messages_from(self.view, 0).next()?;
        let mut low = oldest;
        let mut high = newest;
        while low < high {
            let middle = low + (high - low) / 2;
            if topic.messages_from(self.view, middle).next().is_none_or(is_later) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Some(low - 1)
    }

    /// Returns the first seq above `after` whose message has a key that matches the filter.
    fn next_in_topic(&mut self, topic: &TopicHandle<'_>, after: u64) -> Result<Option<u64>, TooManyNames> {
        let next = after.saturating_add(1);
        let Some(filter) = self.filter else {
            return Ok(topic.messages_from(self.view, next).next().map(|(seq, _)| seq));
        };

        let candidates = if subject::is_pattern(filter) {
            topic.key(BY_KEY, &names::encode_prefix(subject::literal_prefix(filter)))
        } else {
            topic.key(BY_KEY, &names::encode(filter))
        };
        let index_length = topic.part(BY_KEY).len();

        let mut first: Option<u64> = None;
        let mut from = Some(candidates.clone());
        while let Some((row, _)) = from.and_then(|from| self.view.seek(&from).next())
            && row.as_bytes().starts_with(candidates.as_bytes())
            && let Some((key, _)) = names::split(&row.as_bytes()[index_length..])
        {
            self.count_lookup()?;
            from = Key::after_prefix(&row.as_bytes()[..row.as_bytes().len() - size_of::<u64>()]);
            if subject::covers(filter, &key) {
                let later = self.view.span(&topic.by_key(&key, next), from.as_ref()).next();
                first = first.into_iter().chain(later.map(|(row, _)| last_number(row))).min();
            }
        }

        Ok(first)
    }

    fn count_lookup(&mut self) -> Result<(), TooManyNames> {
        self.lookups.0 = self.lookups.0.checked_sub(1).ok_or(TooManyNames)?;
        Ok(())
    }
}

fn position_of(seq: u64, record: &Record) -> MessagePosition {
    let number = decoded::<MessageMetadata<'_>>(&record.value).number;
    MessagePosition { revision: record.mod_revision, number, seq }
}
