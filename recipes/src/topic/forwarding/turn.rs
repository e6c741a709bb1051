//! Moves one batch into a queue, by merging the messages of its subscriptions in the order of their publication.
//!
//! A message moves once every subscription has passed all earlier positions. Those that match it are then just before
//! it, and pass it together. A subscription is read only when the merge reaches it, so a turn's cost follows its batch.

use std::collections::BTreeSet;

use coracle_store::{Revision, Txn, View};

use super::behind::{self, Behind};
use super::feed::{Feed, Wait};
use super::round::SCANNED_PER_COST;
use super::source::Source;
use super::spared;
use crate::queue::ForwardWriter;
use crate::shared::timer::ENTRY_COST_BUDGET;
use crate::topic::position::MessagePosition;
use crate::topic::skip::Lookups;
use crate::topic::subscription::SubscriptionName;

/// A batch ends once it has used half of an entry's budget, or with the message that brings its bodies to this many bytes.
const MAX_BYTES: usize = 1024 * 1024;

/// The place of a source in the merge. At the same position, those that have yet to find their message come first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    passed: MessagePosition,
    has_message: bool,
    source: usize,
}

struct Merge<'q> {
    queue: &'q str,
    /// Later messages must wait, because they may be for subscriptions that have not been woken yet.
    examined: Revision,
    sources: Vec<Source>,
    order: BTreeSet<Place>,
    /// The subscription that is furthest behind among those that are not open yet.
    stored: Option<(SubscriptionName, MessagePosition)>,
    /// The roles that were charged for the last message.
    roles: BTreeSet<Box<str>>,
    /// The message that a role's limit has kept out of the queue.
    blocker: Option<MessagePosition>,
    /// The size that the queue would have had with the message that it has refused.
    refused_size: u64,
    has_progressed: bool,
    scanned: usize,
    lookups: Lookups,
    bytes: usize,
}

/// Runs the turn of a queue's feed, which the subscriptions `woken` have just joined. Returns how many messages it scanned.
pub(super) fn take(
    txn: &mut Txn<'_>,
    queue: &str,
    woken: Vec<(SubscriptionName, Behind)>,
    examined: Revision,
) -> usize {
    let mut merge = Merge::new(txn.view(), queue, examined);
    for (name, behind) in woken {
        merge.add(Source::open(txn, name, Some(behind)));
    }

    let mut writer = ForwardWriter::open(txn, queue);
    let refusal = merge.run(&mut writer).err();

    let mark = writer.txn().history_mark();
    writer.finish();
    let of_queue = txn.history_bytes(mark);
    for source in merge.sources {
        source.close(txn, examined);
    }

    let wait = match refusal {
        // Waiting receivers may have taken messages since.
        Some(wait @ (Wait::Queue(_) | Wait::Quota(..))) => {
            Some(wait.obstacle(txn.view(), queue).map_or(Wait::Turn, |it| Wait::of(it, merge.refused_size)))
        }
        Some(wait) => Some(wait),
        None => behind::first(txn.view(), queue).map(|_| Wait::Turn),
    };

    let mark = txn.history_mark();
    // If no other subscription waits behind the message, its removal is not worth a turn.
    let blocker = merge.blocker.filter(|_| behind::has_several(txn.view(), queue));
    Feed::set_wait(txn, queue, wait, blocker);
    spared::resume_for_queue(txn, queue);
    txn.charge_roles(merge.roles.iter().map(|role| &**role), of_queue + txn.history_bytes(mark));
    merge.scanned
}

impl<'q> Merge<'q> {
    fn new(view: View<'_>, queue: &'q str, examined: Revision) -> Self {
        Self {
            queue,
            examined,
            sources: Vec::new(),
            order: BTreeSet::new(),
            stored: behind::first(view, queue),
            roles: BTreeSet::new(),
            blocker: None,
            refused_size: 0,
            has_progressed: false,
            scanned: 0,
            lookups: Lookups::default(),
            bytes: 0,
        }
    }

    /// Runs until the batch is complete, or fails with what the next message must wait for.
    fn run(&mut self, writer: &mut ForwardWriter<'_, '_>) -> Result<(), Wait> {
        let end = writer.txn().cost() + ENTRY_COST_BUDGET / 2;
        loop {
            let cost = writer.txn().cost() + self.scanned / SCANNED_PER_COST;
            let is_complete = cost >= end || self.bytes >= MAX_BYTES;
            // However many subscriptions match one message, they must all get past it in one turn.
            if is_complete && self.has_progressed {
                return Ok(());
            }

            match self.first(writer.txn()) {
                Some(place) if place.has_message => self.forward(writer, place)?,
                Some(place) => self.read_ahead(writer.txn(), place)?,
                None => return Ok(()),
            }
        }
    }

    /// Returns the first place in the merge, after opening a stored subscription if that comes before it.
    fn first(&mut self, txn: &mut Txn<'_>) -> Option<Place> {
        let open = self.order.first();
        let comes_first = |(_, passed): &mut (SubscriptionName, MessagePosition)| {
            open.is_none_or(|open| (*passed, false) < (open.passed, open.has_message))
        };

        if let Some((name, _)) = self.stored.take_if(comes_first) {
            self.add(Source::open(txn, name, None));
            self.stored = behind::first(txn.view(), self.queue);
        }
        self.order.first().copied()
    }

    fn read_ahead(&mut self, txn: &mut Txn<'_>, place: Place) -> Result<(), Wait> {
        let source = &mut self.sources[place.source];
        // Moving a cursor adds to the history even if no message matches, but not to a role's bytes.
        let is_ahead_of_rate =
            |role: &&str| Wait::Role((*role).into()).end(txn.view()).is_some_and(|at| at > txn.now());
        if let Some(role) = source.roles().find(is_ahead_of_rate) {
            return Err(Wait::Role(role.into()));
        }

        self.order.remove(&place);
        self.scanned += source.read_ahead(txn, &mut self.lookups);
        self.has_progressed |= source.passed() != place.passed;
        self.place(place.source);
        Ok(())
    }

    /// Adds the first message to the queue, and moves each subscription that matches it.
    fn forward(&mut self, writer: &mut ForwardWriter<'_, '_>, first: Place) -> Result<(), Wait> {
        let matching: Vec<Place> =
            self.order.iter().take_while(|it| it.passed == first.passed).copied().collect();
        let found = self.sources[first.source].next_message().expect("its place has a message");

        if !found.message.has_expired(writer.txn().now()) {
            let roles = matching.iter().flat_map(|place| self.sources[place.source].roles());
            let roles: BTreeSet<Box<str>> = roles.map(Into::into).collect();
            if let Err(obstacle) = writer.check(found) {
                self.refused_size = writer.size_with(found);
                return Err(Wait::of(obstacle, self.refused_size));
            }
            check_roles(writer.txn().view(), &roles).inspect_err(|_| self.blocker = Some(found.position))?;

            let mark = writer.txn().history_mark();
            writer.add(found);
            let bytes = writer.txn().history_bytes(mark);
            writer.txn().charge_roles(roles.iter().map(|role| &**role), bytes);
            self.roles = roles;
            self.bytes += found.message.body.len();
        }

        for place in matching {
            self.order.remove(&place);
            self.sources[place.source].advance(writer.txn());
            self.place(place.source);
        }
        self.has_progressed = true;
        Ok(())
    }

    fn add(&mut self, source: Source) {
        self.sources.push(source);
        self.place(self.sources.len() - 1);
    }

    /// Puts a source into the order, unless it has passed all examined publishes.
    fn place(&mut self, source: usize) {
        let passed = self.sources[source].passed();
        if passed < MessagePosition::after(self.examined) {
            let has_message = self.sources[source].next_message().is_some();
            self.order.insert(Place { passed, has_message, source });
        }
    }
}

fn check_roles(view: View<'_>, roles: &BTreeSet<Box<str>>) -> Result<(), Wait> {
    roles.iter().map(|role| Wait::Role(role.clone())).find(|wait| !wait.is_over(view)).map_or(Ok(()), Err)
}
