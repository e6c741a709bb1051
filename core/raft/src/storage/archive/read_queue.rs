//! Limits how many reads use the disk at once. The reader that has read for the shortest time so far goes first, so a
//! short lookup overtakes long scans without having to know that it is short.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;

use super::lock;

/// Readers that have given up are removed after this many arrivals, so that a stalled disk does not collect them.
const SWEEP_INTERVAL: u64 = 1024;

pub(super) struct ReadQueue(Arc<Mutex<Slots>>);

struct Slots {
    free: usize,
    arrivals: u64,
    waiting: BTreeMap<(Duration, u64), oneshot::Sender<ReadSlot>>,
}

/// The permission to read. Dropping it passes it on.
pub(super) struct ReadSlot(Option<Arc<Mutex<Slots>>>);

impl ReadQueue {
    pub fn new(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(Slots { free: slots, arrivals: 0, waiting: BTreeMap::new() })))
    }

    /// Queues a reader that has already read for the time `used`. Dropping the result leaves the queue.
    pub fn enter(&self, used: Duration) -> oneshot::Receiver<ReadSlot> {
        let (sender, slot) = oneshot::channel();
        let mut slots = lock(&self.0);
        if slots.free > 0 {
            slots.free -= 1;
            let _ = sender.send(ReadSlot(Some(self.0.clone())));
            return slot;
        }
        slots.arrivals += 1;
        let arrival = slots.arrivals;
        slots.waiting.insert((used, arrival), sender);
        if arrival.is_multiple_of(SWEEP_INTERVAL) {
            slots.waiting.retain(|_, sender| !sender.is_closed());
        }
        slot
    }
}

impl Drop for ReadSlot {
    fn drop(&mut self) {
        while let Some(queue) = self.0.take() {
            let mut slots = lock(&queue);
            let Some((_, next)) = slots.waiting.pop_first() else {
                slots.free += 1;
                return;
            };
            // Sending drops the slot if the reader leaves at the same moment.
            drop(slots);
            self.0 = next.send(Self(Some(queue))).err().and_then(|mut unwanted| unwanted.0.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_reader_goes_first_and_one_that_leaves_passes_its_slot_on() {
        let queue = ReadQueue::new(1);
        let [running, mut long, gone, mut short] =
            [0, 9, 1, 2].map(|used| queue.enter(Duration::from_secs(used)));
        drop(gone);
        assert!(short.try_recv().is_err());
        drop(running);
        let slot = short.try_recv().unwrap();
        assert!(long.try_recv().is_err());
        drop(slot);
        assert!(long.try_recv().is_ok());
        assert!(queue.enter(Duration::ZERO).try_recv().is_ok());
    }
}
