//! Serves HTTP/2 connections with the h2 library directly (`docs/internals/design/etcd-and-dns.md`).
//!
//! h2 stores each unread DATA frame and each unaccepted request at a cost of a few hundred bytes, and closes a
//! connection that has too many. Ordinary gRPC clients reach those limits. So a connection reads at most
//! [`POLL_READ_BYTES`] at a time, and then takes everything out of h2. Only flow control limits a client, and only flow
//! control bounds its memory.

mod response;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use coracle_app::request::client_memory::MemoryCharge;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong};
use tokio::time::{Instant, Sleep};

use crate::listener::accept::HEAD_BYTES;
use crate::listener::activity::{ConnectionActivity, ConnectionCommand};
use crate::listener::connection_io::ConnectionIo;
use crate::listener::cork::Cork;
use crate::message::http2_body::Http2Body;
use crate::message::{Incoming, IncomingRequest, OutgoingResponse};
use crate::socket::{ClientGone, ClientSocket};

/// Concurrent requests on one connection. etcd clients use one connection, and some open a stream for each watch.
const MAX_STREAMS: u32 = 16_384;
/// A connection is closed if its requests that were canceled on arrival outnumber the served ones by this many.
const MAX_CANCELED: u32 = 2 * MAX_STREAMS;
/// Unread request bytes of one stream, and of one connection.
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// Response bytes of one stream that wait for the client's window.
const SEND_BUFFER: usize = 256 * 1024;
/// Protocol errors of single streams after which the connection is closed.
const STREAM_ERRORS: usize = 1_024;
/// Bytes read in one poll of the connection, give or take one read.
const POLL_READ_BYTES: usize = 32 * 1024;
/// A silent client is pinged after this time, and disconnected if it stays silent for as long again.
const PING_AFTER: Duration = Duration::from_secs(20);

/// The IO of the current poll of a connection.
#[derive(Default)]
pub struct Http2PollIo {
    pub cork: Cork,
    read: AtomicUsize,
}

impl Http2PollIo {
    pub fn may_read(&self) -> bool {
        self.read.load(Ordering::Relaxed) < POLL_READ_BYTES
    }

    pub fn count_read(&self, bytes: usize) {
        self.read.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// Serves requests until the connection ends. The body of a rejected request may still arrive for `body_timeout`.
pub async fn serve<F>(
    link: &Arc<ClientSocket>,
    activity: &Arc<ConnectionActivity>,
    buffer: MemoryCharge,
    body_timeout: Duration,
    handler: impl Fn(IncomingRequest) -> F,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>>
where
    F: Future<Output = Result<OutgoingResponse, ClientGone>> + Send + 'static,
{
    let turn = Arc::<Http2PollIo>::default();
    let mut connection = handshake(link, activity, &turn, buffer, body_timeout).await?;
    activity.head_received();

    let timer = pin!(tokio::time::sleep(PING_AFTER));
    let mut pings = Pings { peer: connection.ping_pong(), timer, last_read: Instant::now(), is_sent: false };
    let mut pumps = FuturesUnordered::new();
    let mut is_finishing = false;
    let mut canceled = 0_u32;
    std::future::poll_fn(|context| {
        if !is_finishing && activity.current_command() == ConnectionCommand::Drain {
            is_finishing = true;
            connection.graceful_shutdown();
        }

        while let Poll::Ready(accepted) = connection.poll_accept(context) {
            let Some((request, mut responder)) = accepted.transpose()? else { return Poll::Ready(Ok(())) };
            // A request that is already canceled costs no task.
            if responder.poll_reset(&mut Context::from_waker(Waker::noop())).is_pending() {
                let is_head = request.method() == http::Method::HEAD;
                let request = request.map(|body| {
                    let (inbox, pump) = Http2Body::new(body);
                    pumps.extend(pump);
                    Incoming::http2(inbox)
                });
                tokio::spawn(response::send(Box::pin(handler(request)), responder, is_head));
                canceled = canceled.saturating_sub(1);
            } else if canceled < MAX_CANCELED {
                canceled += 1;
            } else {
                activity.command(ConnectionCommand::Close);
                return Poll::Ready(Err("the client sent a flood of canceled requests".into()));
            }
        }

        while let Poll::Ready(Some(())) = pumps.poll_next_unpin(context) {}
        if pings.poll_lost(context, turn.read.swap(0, Ordering::Relaxed) > 0).is_ready() {
            activity.command(ConnectionCommand::Close);
            return Poll::Ready(Err("the client did not respond to a ping".into()));
        }
        let _ = turn.cork.poll_send(context, link, activity)?;
        Poll::Pending
    })
    .await
}

/// Exchanges the connection preface and settings with the client.
async fn handshake(
    link: &Arc<ClientSocket>,
    activity: &Arc<ConnectionActivity>,
    turn: &Arc<Http2PollIo>,
    buffer: MemoryCharge,
    body_timeout: Duration,
) -> std::io::Result<Connection<ConnectionIo, Bytes>> {
    let io = ConnectionIo::new(link.clone(), activity.clone(), buffer, Some(turn.clone()));
    let mut handshake = Box::pin(builder(body_timeout).handshake::<_, Bytes>(io));
    std::future::poll_fn(|context| {
        let polled = handshake.as_mut().poll(context).map_err(std::io::Error::other);
        let _ = turn.cork.poll_send(context, link, activity)?;
        polled
    })
    .await
}

fn builder(body_timeout: Duration) -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(u32::try_from(HEAD_BYTES).unwrap_or(u32::MAX))
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buffer_size(SEND_BUFFER)
        .max_local_error_reset_streams(Some(STREAM_ERRORS))
        .reset_stream_duration(body_timeout)
        // The read limit per poll bounds these two. h2 also charges frames that it discards, and never refunds those.
        .max_pending_accept_reset_streams(POLL_READ_BYTES)
        .data_frame_budget(usize::MAX);
    builder
}

/// Detects a client whose machine has disappeared.
struct Pings<'a> {
    peer: Option<PingPong>,
    timer: Pin<&'a mut Sleep>,
    /// When the last bytes arrived.
    last_read: Instant,
    /// Whether a ping was sent since then.
    is_sent: bool,
}

impl Pings<'_> {
    fn poll_lost(&mut self, context: &mut Context<'_>, has_read: bool) -> Poll<()> {
        if has_read {
            self.last_read = Instant::now();
            self.is_sent = false;
        }

        while self.timer.as_mut().poll(context).is_ready() {
            let now = Instant::now();
            if self.is_sent {
                return Poll::Ready(());
            }
            self.is_sent = now >= self.last_read + PING_AFTER;
            self.timer.as_mut().reset(if self.is_sent { now } else { self.last_read } + PING_AFTER);
            if self.is_sent
                && let Some(peer) = &mut self.peer
            {
                // h2 sends no ping before the previous response is collected. Any byte counts as a response here.
                let _ = peer.poll_pong(context);
                let _ = peer.send_ping(Ping::opaque());
            }
        }
        Poll::Pending
    }
}
