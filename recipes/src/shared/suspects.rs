//! The rule that separates a message which crashes its worker from the messages that only shared that worker.
//!
//! A crash fails all deliveries of the worker, and they are delivered together again, so all would become dead letters.
//! A message is therefore a *suspect* if its delivery was abandoned, by a timeout or an expired session, and only one
//! delivery is left. The suspects of a queue or subscription get that delivery one at a time. The others are delayed.

use coracle_store::{Millis, Txn};

/// The most suspects of one queue or subscription. Further messages are requeued as usual, so that an outage of all
/// workers does not make a large backlog sequential.
pub(crate) const MAX_SUSPECTS: usize = 100;
/// The longest time that a suspect waits for its turn.
pub(crate) const MAX_WAIT: Millis = Millis(3_600_000);
/// A single failure says too little to delay a message.
const MIN_FAILURES: u64 = 2;

/// Returns whether a message whose delivery was just abandoned is a suspect.
pub(crate) fn is_suspect(txn: &Txn<'_>, deliveries: u64, max_deliveries: u64) -> bool {
    txn.level().isolates_suspects() && deliveries >= MIN_FAILURES && deliveries + 1 == max_deliveries
}
