//! Models the subscription as one state per message. It delivers in order, and redelivers until a message is finished
//! (P2).

use coracle_recipes::topic::{Nack, Operation, Outcome, Receipt, Receive, Received, Settle, is_pattern};
use coracle_store::{Millis, SessionId, Timestamp};

use super::NAME;
use super::model::{Model, Published, on_topics};
use super::subscription::{Subscription, VISIBILITY};
use crate::ledger::Entry;
use crate::load::messaging::{CALL_TIMEOUT, Source, advances, ended};
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::verdict::{Verdict, ensure};

struct Cursor<'a> {
    scene: &'a LoadContext,
    subscription: Subscription,
    letters: Vec<TrackedMessage<'a>>,
    /// The active consumer of an exclusive subscription.
    consumer: Option<SessionId>,
}

struct TrackedMessage<'a> {
    message: &'a Published,
    state: State,
    deliveries: u64,
    /// Whether the message's loss was reported, or does not need to be.
    is_excused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Due,
    Out { receipt: Receipt, until: Option<Timestamp>, session: Option<SessionId> },
    Delayed(Timestamp),
    Finished,
}

/// Replays the log against the model. `in_vain` lists the intervals in which workers waited and received nothing.
pub fn replay(
    scene: &LoadContext,
    model: &Model,
    subscription: Subscription,
    in_vain: &[(Time, Time)],
) -> Verdict {
    let letters = model.of(subscription.subject).into_iter();
    let letters = letters.map(|message| TrackedMessage {
        message,
        state: State::Due,
        deliveries: 0,
        is_excused: !message.is_loss,
    });
    let mut cursor = Cursor { scene, subscription, letters: letters.collect(), consumer: None };

    // The first deliverable message, and the time at which it became first.
    let mut first = (None, Time::ZERO);
    for entry in &scene.ledger().entries {
        cursor.apply(entry).map_err(|violation| violation.during(entry))?;
        let next = cursor
            .letters
            .iter()
            .find(|it| it.is_ready(entry) && cursor.consumer.is_none())
            .map(|it| &it.message.body);
        if next != first.0
            && let (Some(body), since) = std::mem::replace(&mut first, (next, entry.at))
        {
            let slept = |(from, to): &(Time, Time)| {
                since.max(*from) + CALL_TIMEOUT / 2 < entry.at.min(*to) && scene.was_quiet(*from, *to)
            };
            ensure!(
                !in_vain.iter().any(slept),
                "P2",
                NAME,
                "{body:?} was ready from {since:?} to {:?}, but a waiting worker received nothing",
                entry.at
            );
        }
    }
    Ok(())
}

impl TrackedMessage<'_> {
    fn is_ready(&self, entry: &Entry) -> bool {
        self.state == State::Due && self.message.is_kept_at(entry.revision)
    }

    fn fail(&mut self, how: &Nack, max_deliveries: u64, now: Timestamp) {
        self.deliveries -= u64::from(how.uncounted);
        self.state = match how.delay {
            _ if how.fatal || (1..=self.deliveries).contains(&max_deliveries) => State::Finished,
            delay if delay.0 > 0 => State::Delayed(now.after(delay)),
            _ => State::Due,
        };
    }
}

impl Cursor<'_> {
    fn apply(&mut self, entry: &Entry) -> Verdict {
        let most = self.subscription.max_deliveries;
        let now = entry.time;
        if let Some(logged) = self.subscription.logged(entry) {
            logged.receipts.iter().try_for_each(|it| self.settle(*it, &logged.how, entry))?;
        }
        if let Some((Operation::Receive(request), Some(Outcome::Received(got)))) = on_topics(entry) {
            self.receive(entry, &request, &got)?;
        }

        for it in self.letters.iter_mut().filter(|_| advances(entry)) {
            if matches!(it.state, State::Out { until: Some(at), .. } | State::Delayed(at) if at <= now) {
                it.fail(&Nack::default(), most, now);
            }
        }

        for (id, was_closed) in ended(entry) {
            let how = Nack { uncounted: was_closed, ..Nack::default() };
            let held = self
                .letters
                .iter_mut()
                .filter(|it| matches!(it.state, State::Out { session, .. } if session == Some(id)));
            held.for_each(|it| it.fail(&how, most, now));
            self.consumer.take_if(|it| *it == id);
        }
        Ok(())
    }

    fn settle(&mut self, (shown, is_taken): (Receipt, bool), how: &Settle, entry: &Entry) -> Verdict {
        let now = entry.time;
        let letter = self
            .letters
            .iter_mut()
            .find(|it| matches!(it.state, State::Out { receipt, .. } if receipt == shown));
        let Some(letter) = letter else {
            ensure!(!is_taken, "P2", NAME, "{shown:?} was accepted after its delivery ended");
            return Ok(());
        };
        ensure!(is_taken, "P2", NAME, "{shown:?} was rejected before its delivery ended");
        let is_too_late = |delay: Millis| {
            let expires = letter.message.expires.filter(|_| letter.message.is_kept_at(entry.revision));
            entry.level.dead_letters_late_retries()
                && delay.0 > 0
                && expires.is_some_and(|it| it <= now.after(delay))
        };
        let is_dead_letter = matches!(how, Settle::Nack(nack) if is_too_late(nack.delay));
        match (how, &mut letter.state) {
            _ if is_dead_letter => letter.state = State::Finished,
            (Settle::Nack(how), _) => letter.fail(how, self.subscription.max_deliveries, now),
            (Settle::Renew(span), State::Out { until, .. }) => {
                *until = Some(now.after(span.unwrap_or(VISIBILITY)));
            }
            (_, state) => *state = State::Finished,
        }
        Ok(())
    }

    fn receive(&mut self, entry: &Entry, request: &Receive, got: &Received) -> Verdict {
        let session = got.session;
        let subject = self.subscription.subject;
        ensure!(
            self.consumer.is_none() || self.consumer == session,
            "P2",
            NAME,
            "{session:?} received messages while {:?} was the exclusive consumer",
            self.consumer
        );
        self.consumer = session.filter(|_| self.subscription.is_exclusive());

        let until =
            request.visibility.or(session.is_none().then_some(VISIBILITY)).map(|span| entry.time.after(span));
        // A pattern's cursor may be in the middle of a revision, and a gap starts at the cursor.
        let gap = got.gap.map(|(from, to)| (from.saturating_sub(is_pattern(subject).into()), to));
        let mut deliveries = got.deliveries.iter();
        let mut room = request.max;

        for it in self.letters.iter_mut().take_while(|it| it.message.revision <= entry.revision) {
            let body = &it.message.body;
            if !it.message.is_kept_at(entry.revision) {
                it.is_excused |= gap.is_some_and(|gap| it.message.is_in(subject, gap));
                ensure!(
                    it.is_excused || it.state != State::Due || room == 0,
                    "P2",
                    NAME,
                    "the subscription skipped the dropped message {body:?} without reporting a gap"
                );
            } else if it.state == State::Due && room > 0 {
                room -= 1;
                it.deliveries += 1;
                let delivery = deliveries.next();
                let reported = delivery.map(|it| (&it.message.body, it.deliveries));
                ensure!(
                    reported == Some((body, it.deliveries)),
                    "P2",
                    NAME,
                    "expected delivery {} of {body:?}, but a worker received {reported:?}",
                    it.deliveries
                );
                let kept = delivery.filter(|_| !request.ack);
                it.state =
                    kept.map_or(State::Finished, |it| State::Out { receipt: it.receipt, until, session });
                self.scene.count(if it.deliveries > 1 {
                    "topics: delivered again"
                } else {
                    "topics: delivered"
                });
            }
        }

        let extra = deliveries.next().map(|it| &it.message.body);
        ensure!(extra.is_none(), "P2", NAME, "a worker received the unexpected message {extra:?}");
        Ok(())
    }
}
