//! Checks the queue rules Q1–Q6 and Q8. Exactly the sent messages are delivered and acknowledged, once and in order. A
//! message has one receiver at a time, and the queue's length matches the log.
//!
//! The queue must have been drained, so that everything sent was acknowledged in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::event_log::{Event, EventLog};

/// One message as its sender observed it. Values are unique. All times come from one monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendRecord {
    pub value: String,
    /// `None` if it is unknown whether the message was accepted.
    pub id: Option<String>,
    pub call: Duration,
    pub ret: Duration,
}

/// One delivery that a worker received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub id: String,
    pub receipt: String,
    pub value: String,
    /// The message's delivery count, starting at 1.
    pub number: u64,
    pub call: Duration,
    pub ret: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettleKind {
    Ack,
    Nack,
}

/// An ack or nack of a receipt, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettleRecord {
    pub id: String,
    pub receipt: String,
    pub verb: SettleKind,
    /// Whether it was accepted. `Some(false)` means that the receipt was stale, and `None` that the result is unknown.
    pub accepted: Option<bool>,
    pub call: Duration,
    pub ret: Duration,
}

/// The unordered history of one queue.
#[derive(Clone, Debug, Default)]
pub struct QueueHistory {
    /// The visibility timeout, during which a message is not delivered again.
    pub visibility: Duration,
    pub sends: Vec<SendRecord>,
    pub deliveries: Vec<Delivery>,
    pub settled: Vec<SettleRecord>,
    /// Pairs of a revision and the length that the queue reported at it.
    pub lengths: Vec<(u64, u64)>,
}

/// Upper bound for the difference between log time and the clocks of two processes on one machine.
const EPSILON: Duration = Duration::from_millis(100);

impl QueueHistory {
    pub fn extend(&mut self, other: Self) {
        self.sends.extend(other.sends);
        self.deliveries.extend(other.deliveries);
        self.settled.extend(other.settled);
        self.lengths.extend(other.lengths);
    }

    /// Returns the mismatches between this history and the log, which must begin with the first revision.
    #[must_use]
    pub fn log_mismatches(&self, log: &EventLog, queue: &str) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut newest = (0, 0);
        let mut seen = BTreeSet::new();
        let mut there = BTreeSet::new();
        // The queue's length from each revision on.
        let mut lengths = BTreeMap::from([(0, 0)]);
        for change in &log.changes {
            let of_queue = |event: &&Event| event.family == "queues" && event.name == queue;
            let mut received = Vec::new();
            for event in change.events.iter().filter(of_queue) {
                let Some(id) = event.item.as_deref().and_then(number) else { continue };
                match event.op.as_str() {
                    "sent" => drop(there.insert(id)),
                    "removed" => drop(there.remove(&id)),
                    "received" => received.push(id),
                    _ => {}
                }
            }
            received.sort_unstable();
            for id in received.into_iter().filter(|id| seen.insert(*id)) {
                if id < newest {
                    wrong.push(format!(
                        "Q6: {id:?} was first delivered at revision {}, after {newest:?}",
                        change.revision
                    ));
                }
                newest = newest.max(id);
            }
            lengths.insert(change.revision, there.len() as u64);
        }
        for (revision, output) in &self.lengths {
            let length = lengths.range(..=revision).next_back().map_or(0, |(_, length)| *length);
            if length != *output {
                wrong.push(format!("Q8: the length at revision {revision} was reported as {output}, but is {length} in the log"));
            }
        }
        let known = self.sends.iter().filter_map(|sent| Some((sent, number(sent.id.as_deref()?)?)));
        let known: Vec<_> = known.collect();
        let mut by_return = known.clone();
        by_return.sort_by_key(|(sent, _)| sent.ret);
        let mut by_call = known;
        by_call.sort_by_key(|(sent, _)| sent.call);
        let mut before = by_return.into_iter().peekable();
        let mut last = (0, 0);
        for (sent, id) in by_call {
            while let Some((_, earlier)) = before.next_if(|(earlier, _)| earlier.ret < sent.call) {
                last = last.max(earlier);
            }
            if id < last {
                wrong.push(format!("Q6: {sent:?} has a lower ID than the earlier message {last:?}"));
            }
        }
        wrong
    }

    /// Counts the acks or nacks that had the given result.
    #[must_use]
    pub fn count(&self, verb: SettleKind, good: Option<bool>) -> usize {
        self.settled.iter().filter(|settled| settled.verb == verb && settled.accepted == good).count()
    }

    #[must_use]
    pub fn summary(&self) -> String {
        format!(
            "{} sent ({} unknown), {} deliveries ({} repeated), acks {} accepted, {} stale, {} unknown, nacks {} accepted",
            self.sends.len(),
            self.sends.iter().filter(|sent| sent.id.is_none()).count(),
            self.deliveries.len(),
            self.deliveries.iter().filter(|delivery| delivery.number > 1).count(),
            self.count(SettleKind::Ack, Some(true)),
            self.count(SettleKind::Ack, Some(false)),
            self.count(SettleKind::Ack, None),
            self.count(SettleKind::Nack, Some(true)),
        )
    }

    /// Returns all violations.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut by_message: BTreeMap<&str, Vec<&Delivery>> = BTreeMap::new();
        for delivery in &self.deliveries {
            by_message.entry(&delivery.id).or_default().push(delivery);
        }
        self.nothing_lost(&by_message, &mut wrong);
        self.no_phantom_deliveries(&by_message, &mut wrong);
        self.settled_once(&by_message, &mut wrong);
        for (id, deliveries) in &mut by_message {
            deliveries.sort_by_key(|delivery| (delivery.number, delivery.call));
            self.exclusive_deliveries(id, deliveries, &mut wrong);
        }
        wrong
    }

    /// Q1: once the queue is empty, every accepted message was delivered and may have been acknowledged.
    fn nothing_lost(&self, by_message: &BTreeMap<&str, Vec<&Delivery>>, wrong: &mut Vec<String>) {
        let maybe: BTreeSet<&str> = self
            .settled
            .iter()
            .filter(|settled| settled.verb == SettleKind::Ack && settled.accepted != Some(false))
            .map(|settled| &*settled.id)
            .collect();
        for sent in &self.sends {
            let Some(id) = &sent.id else { continue };
            if !by_message.contains_key(id.as_str()) {
                wrong.push(format!("Q1: never delivered: {sent:?}"));
            } else if !maybe.contains(id.as_str()) {
                wrong.push(format!("Q1: gone without an acknowledgement: {sent:?}"));
            }
        }
    }

    /// Q2: every delivery matches a sent message, and each send created one message.
    fn no_phantom_deliveries(&self, by_message: &BTreeMap<&str, Vec<&Delivery>>, wrong: &mut Vec<String>) {
        let sent: BTreeMap<&str, &SendRecord> = self.sends.iter().map(|sent| (&*sent.value, sent)).collect();
        let mut messages: BTreeMap<&str, &str> = BTreeMap::new();
        for (id, deliveries) in by_message {
            for delivery in deliveries {
                match sent.get(&*delivery.value) {
                    None => wrong.push(format!("Q2: delivered but never sent: {delivery:?}")),
                    Some(sent) if sent.id.as_ref().is_some_and(|known| known != id) => {
                        wrong.push(format!("Q2: {sent:?} was delivered with a different ID: {delivery:?}"));
                    }
                    Some(sent) if delivery.ret < sent.call => {
                        wrong.push(format!("Q2: {delivery:?} before {sent:?}"));
                    }
                    Some(_) => {}
                }
                if messages.insert(&delivery.value, id).is_some_and(|other| other != *id) {
                    wrong.push(format!("Q1: one send created two messages: {delivery:?}"));
                }
            }
        }
    }

    /// Q3: a message is acknowledged once, and is not delivered afterwards.
    fn settled_once(&self, by_message: &BTreeMap<&str, Vec<&Delivery>>, wrong: &mut Vec<String>) {
        let mut acked: BTreeMap<&str, &SettleRecord> = BTreeMap::new();
        for settled in
            self.settled.iter().filter(|it| it.verb == SettleKind::Ack && it.accepted == Some(true))
        {
            if let Some(other) = acked.insert(&settled.id, settled)
                && other.receipt != settled.receipt
            {
                wrong.push(format!("Q3: acknowledged twice: {other:?} {settled:?}"));
            }
            for delivery in by_message.get(&*settled.id).into_iter().flatten() {
                if delivery.call > settled.ret {
                    wrong.push(format!("Q3: delivered after {settled:?}: {delivery:?}"));
                }
            }
        }
    }

    /// Q4, Q5: a message's deliveries are numbered in order, and none starts while another is certainly in flight.
    fn exclusive_deliveries(&self, id: &str, deliveries: &[&Delivery], wrong: &mut Vec<String>) {
        for (position, delivery) in deliveries.iter().enumerate() {
            for later in &deliveries[position + 1..] {
                // A retry of the same receive returns the same delivery.
                if later.receipt == delivery.receipt {
                    if later.number != delivery.number {
                        wrong.push(format!(
                            "Q5: one receipt has two delivery numbers: {delivery:?} {later:?}"
                        ));
                    }
                    continue;
                }
                if later.number == delivery.number {
                    wrong.push(format!("Q5: {id} delivered twice as number {}", later.number));
                }
                if later.ret < delivery.call {
                    wrong.push(format!("Q5: number {} before {}: {id}", later.number, delivery.number));
                }
                let given_back = self.settled.iter().any(|settled| {
                    settled.receipt == delivery.receipt
                        && settled.accepted != Some(false)
                        && settled.call <= later.ret
                });
                let surely = delivery.call + self.visibility;
                if later.number == delivery.number + 1 && !given_back && later.ret + EPSILON < surely {
                    wrong.push(format!(
                        "Q4: {id} was redelivered while in flight until {surely:?}: {delivery:?} {later:?}"
                    ));
                }
            }
        }
    }
}

/// Parses a message ID into its sort key.
fn number(id: &str) -> Option<(u64, u64)> {
    let (revision, number) = id.split_once('-')?;
    Some((revision.parse().ok()?, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event_log::Change;

    /// A history in which two messages are sent and received in order, and one is acknowledged.
    fn log() -> EventLog {
        let event = |op: &str, item: &str| Event {
            family: "queues".into(),
            op: op.into(),
            name: "q".into(),
            item: Some(item.into()),
            ..Event::default()
        };
        let change = |revision, op: &str, item: &str| Change { revision, events: vec![event(op, item)] };
        let first = change(9, "sent", "9-0");
        let later =
            [change(10, "sent", "10-0"), change(11, "received", "9-0"), change(12, "received", "10-0")];
        let changes = [first].into_iter().chain(later).chain([change(13, "removed", "9-0")]).collect();
        EventLog { changes }
    }

    #[test]
    fn log_mismatches_are_detected() {
        let sent = |value: &str, id: &str, call| SendRecord {
            value: value.into(),
            id: Some(id.into()),
            call: at(call),
            ret: at(call + 10),
        };
        let history = || QueueHistory {
            sends: vec![sent("a", "9-0", 0), sent("b", "10-0", 20)],
            lengths: vec![(8, 0), (10, 2), (12, 2), (20, 1)],
            ..QueueHistory::default()
        };
        assert_eq!(history().log_mismatches(&log(), "q"), Vec::<String>::new());
        let counted = QueueHistory { lengths: vec![(12, 1)], ..history() };
        assert!(
            counted.log_mismatches(&log(), "q")[0]
                .contains("Q8: the length at revision 12 was reported as 1, but is 2")
        );
        let mut overtaken = log();
        overtaken.changes[2..4].reverse();
        assert!(
            history().log_mismatches(&overtaken, "q")[0]
                .contains("Q6: (9, 0) was first delivered at revision 11, after (10, 0)")
        );
        let late = QueueHistory { sends: vec![sent("b", "10-0", 0), sent("a", "9-0", 20)], ..history() };
        assert!(late.log_mismatches(&log(), "q")[0].contains("Q6: "));
    }

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn delivery(number: u64, call: u64) -> Delivery {
        let receipt = format!("r{number}");
        Delivery { id: "1-0".into(), receipt, value: "a".into(), number, call: at(call), ret: at(call + 10) }
    }

    fn settled(number: u64, verb: SettleKind, good: Option<bool>, call: u64) -> SettleRecord {
        let receipt = format!("r{number}");
        SettleRecord { id: "1-0".into(), receipt, verb, accepted: good, call: at(call), ret: at(call + 10) }
    }

    /// A message that is delivered three times: it times out, is requeued, and is acknowledged.
    fn sound() -> QueueHistory {
        QueueHistory {
            visibility: at(2000),
            sends: vec![SendRecord { value: "a".into(), id: Some("1-0".into()), call: at(0), ret: at(10) }],
            deliveries: vec![delivery(1, 20), delivery(2, 2100), delivery(3, 2300)],
            settled: vec![
                settled(2, SettleKind::Nack, Some(true), 2200),
                settled(3, SettleKind::Ack, Some(true), 2400),
            ],
            lengths: Vec::new(),
        }
    }

    fn found(break_it: impl FnOnce(&mut QueueHistory)) -> String {
        let mut history = sound();
        break_it(&mut history);
        history.violations().join("\n")
    }

    #[test]
    fn valid_history_has_no_violations() {
        assert_eq!(found(|_| {}), "");
        assert_eq!(found(|it| it.sends[0].id = None), "", "a send with an unknown outcome was accepted");
        assert_eq!(found(|it| it.settled[1].accepted = None), "", "a response was lost");
        assert_eq!(
            found(|it| it.deliveries.push(delivery(3, 2310))),
            "",
            "a retry returns the same delivery"
        );
        assert_eq!(found(|it| drop(it.deliveries.remove(0))), "", "the first delivery never arrived");
    }

    #[test]
    fn each_violation_is_detected() {
        for (invariant, break_it) in [
            ("Q1", (|it| it.deliveries.clear()) as fn(&mut QueueHistory)),
            ("Q1", |it| it.settled[1].accepted = Some(false)),
            ("Q1", |it| it.deliveries[0].id = "2-0".into()),
            ("Q2", |it| it.deliveries[0].value = "b".into()),
            ("Q2", |it| it.sends[0].call = at(5000)),
            ("Q3", |it| it.deliveries.push(delivery(4, 4500))),
            ("Q3", |it| it.settled.push(settled(2, SettleKind::Ack, Some(true), 2250))),
            ("Q4", |it| it.deliveries[1].ret = at(1000)),
            ("Q4", |it| it.settled[0].accepted = Some(false)),
            ("Q5", |it| it.deliveries[1].number = 1),
            ("Q5", |it| it.deliveries[2] = delivery(3, 0)),
        ] {
            let wrong = found(break_it);
            assert!(wrong.contains(invariant), "{invariant}: {wrong}");
        }
    }
}
