//! A reference model of topics and subscriptions, as one list of messages.

use std::collections::BTreeMap;

use coracle_recipes::topic::{self, MessagePosition, Overflow, Receipt, Retention, SubscriptionName};
use coracle_store::Revision;

/// The subject, name, `max_deliveries` and filter of each subscription, in the order of their keys in the store.
pub const SUBSCRIPTIONS: [(&str, &str, u64, Option<&str>); 5] = [
    ("*", "x", 0, None),
    (">", "f", 0, Some("k")),
    (">", "z", 1, None),
    ("a", "s", 2, None),
    ("a.>", "y", 1, None),
];
/// The visibility timeout of all subscriptions, in seconds.
pub const VISIBILITY: u64 = 3;

/// A message to publish: its key, TTL and body, and the subscriptions that dead-lettered it.
pub type ModelMessage = (Option<String>, Option<u64>, String, Vec<usize>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetainedMessage {
    pub topic: String,
    pub place: MessagePosition,
    pub time: u64,
    pub key: Option<String>,
    pub expires: Option<u64>,
    pub body: String,
    pub size: u64,
    /// The subscriptions that dead-lettered the message, in order.
    pub dead: Vec<usize>,
}

#[derive(Debug, Clone, Default)]
pub struct Log {
    pub last: u64,
    /// The seq of the newest message that retention removed.
    pub floor: u64,
    /// Whether the topic has messages or settings.
    pub there: bool,
    /// The last seq when the topic was created.
    pub born: u64,
}

/// A message that retention removed.
#[derive(Debug, Clone)]
pub struct LostMessage {
    pub message: RetainedMessage,
    /// The loss number, in order of removal.
    pub number: u64,
    /// Whether the message's key was recorded.
    pub named: bool,
}

#[derive(Debug, Clone)]
pub struct InFlightDelivery {
    pub message: RetainedMessage,
    pub deliveries: u64,
    pub delivered: u64,
    pub until: Option<u64>,
    pub session: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub struct Durable {
    pub exclusive: bool,
    pub cursor: MessagePosition,
    pub flying: BTreeMap<MessagePosition, InFlightDelivery>,
    pub returned: BTreeMap<MessagePosition, (RetainedMessage, u64)>,
    pub consumer: Option<u64>,
    pub gaps: u64,
    pub told: u64,
    /// All losses up to this number have been reported.
    pub heard: u64,
    /// The number of losses before the subscription existed. It is not known which of them were dead letters.
    pub earlier_losses: u64,
    /// The range of messages that retention removed while they were in flight or requeued. It has yet to be reported.
    pub missed: Option<(u64, u64)>,
    pub dead: u64,
}

#[derive(Default)]
pub struct Model {
    pub now: u64,
    /// All messages of all topics, in the global order.
    pub all: Vec<RetainedMessage>,
    pub logs: BTreeMap<String, Log>,
    pub bounds: BTreeMap<String, Retention>,
    pub taken: Vec<LostMessage>,
    /// Whether any subscription has had a filter.
    pub filters: bool,
    pub subscriptions: BTreeMap<usize, Durable>,
    pub sessions: Vec<u64>,
    pub bodies: u64,
}

impl Model {
    pub fn of(&self, topic: &str) -> impl Iterator<Item = &RetainedMessage> {
        self.all.iter().filter(move |kept| kept.topic == topic)
    }

    pub fn bounds(&self, topic: &str) -> Retention {
        self.bounds.get(topic).cloned().unwrap_or_default()
    }

    pub fn log(&mut self, topic: &str) -> &mut Log {
        let log = self.logs.entry(topic.to_owned()).or_default();
        if !log.there {
            log.there = true;
            log.born = log.last;
        }
        log
    }

    pub fn append(&mut self, topic: &str, items: Vec<ModelMessage>, revision: u64) {
        let of_this = self.all.iter().filter(|kept| kept.place.revision.0 == revision);
        let number = of_this.map(|kept| kept.place.number + 1).max().unwrap_or(0);
        let mut keys = Vec::new();
        for (key, ttl, body, dead) in items {
            let now = self.now;
            let log = self.log(topic);
            log.last += 1;
            let place = MessagePosition { revision: Revision(revision), number, seq: log.last };
            let size = size(key.as_ref(), &body);
            keys.extend(key.clone());
            let expires = ttl.map(|ttl| now + ttl);
            self.all.push(RetainedMessage {
                topic: topic.into(),
                place,
                time: now,
                key,
                expires,
                body,
                size,
                dead,
            });
        }
        if let Some(most) = self.bounds(topic).max_per_key {
            keys.sort();
            for key in &keys {
                self.supersede(topic, key, most);
            }
        }
    }

    pub fn supersede(&mut self, topic: &str, key: &str, most: u64) {
        let seqs: Vec<u64> = self
            .of(topic)
            .filter(|kept| kept.key.as_deref() == Some(key))
            .map(|kept| kept.place.seq)
            .collect();
        let excess = seqs.len().saturating_sub(usize::try_from(most).unwrap());
        let gone = &seqs[..excess];
        self.all.retain(|kept| kept.topic != topic || !gone.contains(&kept.place.seq));
    }

    pub fn exceeded(&self, topic: &str) -> bool {
        let bounds = self.bounds(topic);
        let (count, bytes) =
            self.of(topic).fold((0, 0), |(count, bytes), kept| (count + 1, bytes + kept.size));
        bounds.max_messages.is_some_and(|most| count > most)
            || bounds.max_bytes.is_some_and(|most| bytes > most)
    }

    /// Returns whether a publish would fit into the empty topic.
    pub fn fits(&self, topic: &str, items: &[ModelMessage]) -> bool {
        let bounds = self.bounds(topic);
        let bytes: u64 = items.iter().map(|(key, _, body, _)| size(key.as_ref(), body)).sum();
        bounds.max_messages.is_none_or(|most| items.len() as u64 <= most)
            && bounds.max_bytes.is_none_or(|most| bytes <= most)
    }

    pub fn drop_oldest(&mut self, topic: &str) {
        let Some(oldest) = self.all.iter().position(|kept| kept.topic == topic) else { return };
        let kept = self.all.remove(oldest);
        self.log(topic).floor = kept.place.seq;
        self.taken.push(LostMessage { message: kept, number: self.losses() + 1, named: self.filters });
    }

    pub fn trim(&mut self, topic: &str) {
        while self.bounds(topic).overflow == Overflow::DropOldest && self.exceeded(topic) {
            self.drop_oldest(topic);
        }
    }

    pub fn losses(&self) -> u64 {
        self.taken.len() as u64
    }

    /// Deletes the topics without messages and settings. Their seqs continue, and their losses are remembered.
    pub fn forget(&mut self) {
        for (name, log) in &mut self.logs {
            if !self.all.iter().any(|kept| kept.topic == *name) && !self.bounds.contains_key(name) {
                log.there = false;
            }
        }
    }

    /// Returns the gap of a reader at a position for the losses that concern it.
    pub fn lost(
        &self,
        subject: &str,
        after: MessagePosition,
        concerns: impl Fn(&LostMessage) -> bool,
    ) -> Option<(u64, u64)> {
        let missed = |taken: &&LostMessage| {
            concerns(taken)
                && topic::covers(subject, &taken.message.topic)
                && ahead(subject, after, &taken.message)
        };
        let missed = self.taken.iter().filter(missed).map(|taken| taken.message.place);
        if topic::is_pattern(subject) {
            let newest = missed.map(|place| place.revision.0).max()?;
            return Some((after.revision.0.min(newest - 1), newest));
        }
        Some((after.seq, missed.map(|place| place.seq).max()?))
    }

    /// Returns the gap for a delivered but unsettled message that no longer exists, if retention removed it.
    fn missed(&self, of: usize, message: &RetainedMessage) -> Option<(u64, u64)> {
        let it = |taken: &LostMessage| {
            taken.message.topic == message.topic && taken.message.place == message.place
        };
        let MessagePosition { revision, seq, .. } = message.place;
        let position = if topic::is_pattern(SUBSCRIPTIONS[of].0) { revision.0 } else { seq };
        self.taken.iter().any(it).then_some((position - 1, position))
    }

    pub fn come_back(&mut self, of: usize, place: MessagePosition, flying: InFlightDelivery, revision: u64) {
        let most = SUBSCRIPTIONS[of].2;
        if most > 0 && flying.deliveries >= most {
            return self.bury(of, &flying.message, revision);
        }
        let durable = self.subscriptions.get_mut(&of).unwrap();
        durable.returned.insert(place, (flying.message, flying.deliveries));
    }

    pub fn bury(&mut self, of: usize, message: &RetainedMessage, revision: u64) {
        let missed = self.missed(of, message);
        let durable = self.subscriptions.get_mut(&of).unwrap();
        durable.dead += 1;
        if !self.all.iter().any(|kept| kept.place == message.place && kept.topic == message.topic) {
            durable.missed = together(durable.missed, missed);
            return;
        }
        let topic = topic::dead_letter(&name(of));
        let key = message.key.clone();
        let body = message.body.clone();
        let dead = [&message.dead[..], &[of]].concat();
        self.append(&topic, vec![(key, None, body, dead)], revision);
        // The newest stays, even if it alone is more than is kept.
        while self.exceeded(&topic) && self.of(&topic).count() > 1 {
            self.drop_oldest(&topic);
        }
    }

    pub fn receive(
        &mut self,
        of: usize,
        session: Option<u64>,
        max: u64,
        keep: bool,
        revision: u64,
    ) -> Option<ExpectedReceive> {
        let (subject, _, _, filter) = SUBSCRIPTIONS[of];
        let mut durable = self.subscriptions.get(&of)?.clone();
        if session.is_some_and(|session| !self.sessions.contains(&session)) {
            return None;
        }
        if durable.exclusive {
            session?;
            if durable.consumer.is_some_and(|consumer| Some(consumer) != session) {
                return None;
            }
            durable.consumer = session;
        }
        let mut got = Vec::new();
        while (got.len() as u64) < max
            && let Some((_, (message, deliveries))) = durable.returned.pop_first()
        {
            if self.all.contains(&message) {
                got.push((message, deliveries + 1));
            } else {
                durable.missed = together(durable.missed, self.missed(of, &message));
            }
        }
        let reported_upto = if topic::is_pattern(subject) { 0 } else { durable.told };
        let lost = self.lost(subject, durable.cursor, |LostMessage { message, number, named }| {
            let wanted = filter.is_none_or(|filter| !named || message.key.as_deref() == Some(filter));
            let is_skipped = *number > durable.earlier_losses && is_hidden(subject, message);
            *number > durable.heard && wanted && !is_skipped
        });
        let gap = lost.map(|(from, to)| (from.max(reported_upto), to));
        durable.heard = self.losses();
        durable.told = gap.map_or(durable.told, |(_, to)| to);
        let gap = together(durable.missed.take(), gap);
        durable.gaps += u64::from(gap.is_some());
        for kept in &self.all {
            if got.len() as u64 == max {
                break;
            }
            if !ahead(subject, durable.cursor, kept) {
                continue;
            }
            durable.cursor = kept.place;
            if !topic::covers(subject, &kept.topic) {
                continue;
            }
            let wanted = filter.is_none_or(|filter| kept.key.as_deref() == Some(filter));
            if wanted && !is_hidden(subject, kept) {
                got.push((kept.clone(), 1));
            }
        }
        if keep {
            let until = session.is_none().then_some(self.now + VISIBILITY);
            for (message, deliveries) in &got {
                let message = message.clone();
                let deliveries = *deliveries;
                let flying = InFlightDelivery { message, deliveries, delivered: revision, until, session };
                durable.flying.insert(flying.message.place, flying);
            }
        }
        self.subscriptions.insert(of, durable);
        Some((got.into_iter().map(|(kept, n)| (kept.topic, kept.place, kept.body, n)).collect(), gap))
    }

    pub fn settle(&mut self, of: usize, receipt: Receipt, how: u8, revision: u64) -> Option<bool> {
        let most = SUBSCRIPTIONS[of].2;
        let now = self.now;
        let durable = self.subscriptions.get_mut(&of)?;
        if durable.flying.get(&receipt.position).is_none_or(|flying| flying.delivered != receipt.delivered.0)
        {
            return Some(false);
        }
        let mut flying = durable.flying.remove(&receipt.position).unwrap();
        match how {
            0 => {}
            2 if most == 0 || flying.deliveries < most => {
                flying.delivered = 0;
                flying.until = Some(now + 2);
                flying.session = None;
                durable.flying.insert(receipt.position, flying);
            }
            1 | 2 => self.come_back(of, receipt.position, flying, revision),
            3 => self.bury(of, &flying.message, revision),
            _ => {
                flying.until = Some(now + 5);
                durable.flying.insert(receipt.position, flying);
            }
        }
        Some(true)
    }

    pub fn tick(&mut self, revision: u64) {
        for topic in self.logs.keys().cloned().collect::<Vec<_>>() {
            let Some(age) = self.bounds(&topic).max_age else { continue };
            while self.of(&topic).next().is_some_and(|kept| kept.time + age.0 / 1_000 <= self.now) {
                self.drop_oldest(&topic);
            }
        }
        let now = self.now;
        self.all.retain(|kept| kept.expires.is_none_or(|at| at > now));
        self.forget();
        let mut due: Vec<(usize, MessagePosition)> = Vec::new();
        for (of, durable) in &self.subscriptions {
            let late =
                durable.flying.iter().filter(|(_, flying)| flying.until.is_some_and(|until| until <= now));
            due.extend(late.map(|(place, _)| (*of, *place)));
        }
        // As their timers lie in the store.
        due.sort_by_key(|(of, place)| (SUBSCRIPTIONS[*of].0.len(), *of, *place));
        for (of, place) in due {
            let flying = self.subscriptions.get_mut(&of).unwrap().flying.remove(&place).unwrap();
            self.come_back(of, place, flying, revision);
        }
    }

    /// Ends sessions. If they were closed cleanly, their unsettled deliveries do not count as failures.
    pub fn end(&mut self, sessions: &[u64], closed: bool, revision: u64) {
        self.sessions.retain(|id| !sessions.contains(id));
        let subscriptions: Vec<_> = self.subscriptions.keys().copied().collect();
        for (session, of) in sessions.iter().flat_map(|id| subscriptions.iter().map(move |of| (*id, *of))) {
            let durable = self.subscriptions.get_mut(&of).unwrap();
            durable.consumer = durable.consumer.filter(|id| *id != session);
            let held = |flying: &InFlightDelivery| flying.session == Some(session);
            let gone: Vec<_> =
                durable.flying.iter().filter(|(_, f)| held(f)).map(|(p, f)| (*p, f.clone())).collect();
            durable.flying.retain(|_, flying| !held(flying));
            for (place, mut flying) in gone {
                flying.deliveries -= u64::from(closed);
                self.come_back(of, place, flying, revision);
            }
        }
    }
}

/// The expected result of a receive: each delivery's topic, position, body and attempt number, and the gap.
pub type ExpectedReceive = (Vec<(String, MessagePosition, String, u64)>, Option<(u64, u64)>);

fn together(one: Option<(u64, u64)>, other: Option<(u64, u64)>) -> Option<(u64, u64)> {
    let first = one.or(other)?;
    let second = other.or(one)?;
    Some((first.0.min(second.0), first.1.max(second.1)))
}

/// Returns whether a receiver at a position has yet to scan a message. A pattern scans all topics.
pub fn ahead(subject: &str, after: MessagePosition, kept: &RetainedMessage) -> bool {
    if topic::is_pattern(subject) {
        return kept.place > after;
    }
    kept.topic == subject && kept.place.seq > after.seq
}

/// Returns whether a subscription skips a message as a dead letter. No pattern in [`SUBSCRIPTIONS`] ends in `.dead`.
fn is_hidden(subject: &str, kept: &RetainedMessage) -> bool {
    topic::is_pattern(subject) && !kept.dead.is_empty()
}

pub fn size(key: Option<&String>, body: &str) -> u64 {
    (topic::MESSAGE_OVERHEAD + body.len() + key.map_or(0, String::len)) as u64
}

pub fn name(of: usize) -> SubscriptionName {
    SubscriptionName { subject: SUBSCRIPTIONS[of].0.into(), name: SUBSCRIPTIONS[of].1.into() }
}
