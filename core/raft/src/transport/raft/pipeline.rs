//! Flow control for the appends to one follower.
//!
//! Few appends are in flight, so that entries gather into large batches. A follower acknowledges an append only after
//! its fsync, but applies committed entries before that. While its disk stalls, the window therefore grows slowly: the
//! follower keeps receiving entries, and its reads and watches stay current. A distant follower gets a larger window,
//! so that an entry does not wait for an earlier round trip.

use std::task::Poll;
use std::time::Duration;

use futures::stream::{self, FuturesOrdered};
use futures::{FutureExt, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, sleep};

use crate::codec;
use crate::types::RaftTypes;

/// Appends in flight to a nearby follower that keeps up.
const WINDOW: usize = 4;
/// A distant follower may have one append in flight for each such part of its round trip.
const DISTANT_INTERVAL: Duration = Duration::from_millis(1);
/// Beyond the window, one more append is sent per this interval.
const STALLED_INTERVAL: Duration = Duration::from_millis(100);
/// Below the number of open requests at which a listener stops reading from a connection.
const STALLED_APPENDS: usize = 100;
/// Bounds what a stalled follower holds in memory, if that is ample.
pub const MAX_WINDOW_BYTES: usize = 16 << 20;

/// Sends each request as soon as the window allows, and yields the results in the same order.
pub fn pipelined<F: Future>(
    requests: impl Stream<Item = AppendEntriesRequest<RaftTypes>> + Unpin,
    window_bytes: usize,
    round_trip: impl Fn() -> Duration,
    mut send: impl FnMut(AppendEntriesRequest<RaftTypes>) -> F,
) -> impl Stream<Item = F::Output> {
    let mut requests = requests.fuse();
    let mut in_flight = FuturesOrdered::new();
    let mut bytes = 0;
    let mut stalled = Box::pin(sleep(STALLED_INTERVAL));
    let fits_round_trip = move |appends: usize| {
        appends < STALLED_APPENDS / 2
            && DISTANT_INTERVAL.as_micros() * (appends as u128) < round_trip().as_micros()
    };

    stream::poll_fn(move |context| {
        while bytes < window_bytes
            && (in_flight.len() < WINDOW
                || (in_flight.len() < STALLED_APPENDS
                    && (fits_round_trip(in_flight.len()) || stalled.poll_unpin(context).is_ready())))
        {
            let Poll::Ready(Some(request)) = requests.poll_next_unpin(context) else { break };
            let size: usize = request.entries.iter().map(codec::entry_length).sum();
            bytes += size;
            in_flight.push_back(send(request).map(move |result| (result, size)));
            if in_flight.len() >= WINDOW {
                stalled.as_mut().reset(Instant::now() + STALLED_INTERVAL);
            }
        }

        match in_flight.poll_next_unpin(context) {
            Poll::Ready(Some((result, size))) => {
                bytes -= size;
                Poll::Ready(Some(result))
            }
            Poll::Ready(None) if requests.is_done() => Poll::Ready(None),
            _ => Poll::Pending,
        }
    })
}
