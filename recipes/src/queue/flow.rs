//! Flow control: the settings that limit how many messages a queue delivers, and how fast. They need feature level 8.
//!
//! The limits only decide whether the queue has a next message. Waiting receivers are served by the same code as
//! always, so an ack or a new token wakes exactly as many of them as can proceed.

use coracle_store::{InjectedBug, Millis, Rejection as StoreRejection, Timestamp};
use minicbor::{Decode, Encode};

use super::state::QueueHead;
use super::txn::QueueTxn;
use super::{Config, Kind, Rejection, timers};
use crate::check_bounds;
use crate::shared::token_bucket::{Bucket, Rate};

/// The maximum of `group_concurrency` and `max_in_flight`.
pub const MAX_CONCURRENCY: u32 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Flow {
    /// Whether groups take turns.
    #[n(0)]
    pub fair: bool,
    /// How many messages of a group can be in flight. 0 means any number.
    #[n(1)]
    pub group_concurrency: u32,
    /// How many messages of the queue can be in flight. 0 means any number.
    #[n(2)]
    pub max_in_flight: u32,
    /// Each delivery takes one token.
    #[n(3)]
    pub rate: Option<Rate>,
    /// Whether a dedup ID lasts until its message is first delivered, instead of for the window.
    #[n(4)]
    pub dedup_while_waiting: bool,
}

impl Default for Flow {
    fn default() -> Self {
        Self { fair: false, group_concurrency: 1, max_in_flight: 0, rate: None, dedup_while_waiting: false }
    }
}

/// A change to the fields of [`Flow`]. `None` keeps the stored value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct FlowChange {
    #[n(0)]
    pub fair: Option<bool>,
    #[n(1)]
    pub group_concurrency: Option<u32>,
    #[n(2)]
    pub max_in_flight: Option<u32>,
    #[n(3)]
    pub rate: Option<RateChange>,
    #[n(4)]
    pub dedup_while_waiting: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum RateChange {
    #[n(0)]
    Unlimited,
    #[n(1)]
    To(#[n(0)] Rate),
}

/// Why a queue delivers none of its ready messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Throttle {
    Paused,
    MaxInFlight,
    /// The next token arrives at this time.
    Rate(Timestamp),
}

impl Config {
    /// Returns the effective flow control.
    #[must_use]
    pub fn flow(&self) -> Flow {
        self.flow.unwrap_or_default()
    }
}

impl FlowChange {
    /// Returns the flow control of a queue of this kind after the change, or `None` for the defaults.
    pub(super) fn apply_to(self, stored: Flow, kind: Kind) -> Result<Option<Flow>, StoreRejection> {
        let stored = if kind == Kind::Barrier { Flow::default() } else { stored };
        let flow = Flow {
            fair: self.fair.unwrap_or(stored.fair),
            group_concurrency: self.group_concurrency.unwrap_or(stored.group_concurrency),
            max_in_flight: self.max_in_flight.unwrap_or(stored.max_in_flight),
            rate: match self.rate {
                None => stored.rate,
                Some(RateChange::Unlimited) => None,
                Some(RateChange::To(rate)) => Some(rate),
            },
            dedup_while_waiting: self.dedup_while_waiting.unwrap_or(stored.dedup_while_waiting),
        };

        check_bounds("group_concurrency", flow.group_concurrency as usize, 0, MAX_CONCURRENCY as usize)?;
        check_bounds("max_in_flight", flow.max_in_flight as usize, 0, MAX_CONCURRENCY as usize)?;
        flow.rate.map_or(Ok(()), Rate::check)?;

        match kind {
            _ if flow == Flow::default() => Ok(None),
            Kind::Barrier => Err(Rejection::WrongKind(kind, "flow control".into()).into()),
            Kind::Fifo | Kind::Priority => Ok(Some(flow)),
        }
    }
}

/// Returns why a queue cannot deliver a message at `now`, even if one is ready.
pub(super) fn throttle(config: &Config, head: &QueueHead, now: Timestamp) -> Option<Throttle> {
    if config.paused {
        return Some(Throttle::Paused);
    }
    let flow = config.flow.as_ref()?;
    let slack = u64::from(InjectedBug::InFlightBeyondLimit.is_on());
    if flow.max_in_flight > 0 && head.in_flight >= u64::from(flow.max_in_flight) + slack {
        return Some(Throttle::MaxInFlight);
    }
    let next_token = head.bucket?.available_at(flow.rate?, now, 1);
    (next_token > now).then_some(Throttle::Rate(next_token))
}

impl QueueTxn<'_, '_> {
    /// Charges a delivery to the queue's rate.
    pub fn take_token(&mut self) {
        if let Some(rate) = self.config.flow().rate {
            self.head.bucket = Some(self.head.bucket.unwrap_or_default().take(rate, self.txn.now(), 1));
        }
    }

    /// Keeps a timer set for the next token while ready messages wait for one.
    pub fn update_rate_timer(&mut self) {
        let wanted = match throttle(&self.config, &self.head, self.txn.now()) {
            Some(Throttle::Rate(at)) if self.head.ready > 0 => Some(at),
            _ => None,
        };
        if wanted != self.head.rate_timer {
            if let Some(at) = std::mem::replace(&mut self.head.rate_timer, wanted) {
                timers::clear_next_token(self.txn, &self.keys, at);
            }
            if let Some(at) = wanted {
                timers::set_next_token(self.txn, &self.keys, at);
            }
        }
    }

    /// Adapts the queue's state after its flow control was changed from `before`.
    pub fn on_flow_changed(&mut self, before: Flow) {
        let after = self.config.flow();
        let now = self.txn.now();
        if before.rate != after.rate {
            // A lower rate must not make the queue pay for deliveries that the old one allowed.
            let convert =
                |(bucket, (old, new)): (Bucket, _)| bucket.with_rate(old, new, now).at_most(new, Millis(0));
            self.head.bucket = self.head.bucket.zip(before.rate.zip(after.rate)).map(convert);
        }
        if (before.fair, before.group_concurrency) != (after.fair, after.group_concurrency) {
            self.review_groups(&[]);
        }
    }
}
