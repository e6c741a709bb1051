//! The server side of the transport, which accepts connections from peers and handles their requests.
//!
//! One task per connection reads requests, polls Raft's futures for them and writes the responses. The appends of a
//! connection reach Raft in order of arrival, without waiting for the response to the previous one.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::Either;
use futures::stream::{FuturesUnordered, StreamExt};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, interval, sleep, timeout, timeout_at};

use super::client::PeerClient;
use super::counters::{ConnectionCounters, PeerTraffic};
use super::handshake::hello::{ConnectionClass, Hello};
use super::handshake::inbound::InboundHandshake;
use super::handshake::reject::RejectReason;
use super::join;
use super::log_throttle::KeyedLogThrottle;
use super::raft::messages as m;
use super::raft::snapshot;
use super::service::{BoxFuture, LocalNode, PeerService, RaftService, RaftUnavailable};
use super::tls::Acceptor;
use super::wire::{FrameKind, PeerFrame, Reader};
use super::write_buffer::{ReplySender, ResponseBuffer};
use crate::runtime::{self, Listener, Socket};

/// The limit on Raft requests in progress per connection.
const MAX_IN_FLIGHT: usize = 128;
/// How often the server checks whether a connected peer has been removed, or is slowly sending a large frame. It is shorter
/// than the silence after which the peer gives up the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to keep writing the remaining responses when a connection ends.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The resource limits and timeouts of the peer listener.
#[derive(Debug, Clone)]
pub struct PeerServerLimits {
    /// The limit on open connections, including those in the handshake. Further ones are closed immediately.
    pub connections: usize,
    /// The timeout for TLS and the hello exchange.
    pub handshake: Duration,
    /// A connection that is silent for this long is closed, at the latest after twice as long. Peers ping far more
    /// often.
    pub silence: Duration,
}

impl Default for PeerServerLimits {
    fn default() -> Self {
        // Use at most a quarter of the file descriptor limit, because the log needs descriptors too.
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections = usize::try_from(files / 4).map_or(256, |quarter| quarter.min(256));
        Self { connections, handshake: Duration::from_secs(5), silence: Duration::from_mins(1) }
    }
}

/// A running peer listener. Dropping it closes the listener and its connections.
pub struct PeerServer {
    address: SocketAddr,
    counters: Arc<ConnectionCounters>,
    closed: watch::Sender<bool>,
}

struct PeerServerShared<S> {
    handshake: InboundHandshake,
    limits: PeerServerLimits,
    local: Arc<dyn LocalNode>,
    service: Arc<S>,
    counters: Arc<ConnectionCounters>,
}

impl PeerServer {
    /// Starts accepting peer connections on `listener`. Must be called inside a tokio runtime.
    ///
    /// # Panics
    /// If the listener has no local address.
    pub fn start<S: PeerService>(
        listener: impl Into<Listener>,
        limits: PeerServerLimits,
        peers: PeerClient,
        service: Arc<S>,
    ) -> Self {
        let acceptor = Acceptor::new(peers.dial().keyring.clone()).for_peers(Some(peers.clone()));
        let listener = listener.into();
        let address = listener.address().expect("a listener is bound");
        let counters = Arc::<ConnectionCounters>::default();
        let (closed, close) = watch::channel(false);
        let local = peers.dial().local.clone();

        let shared = Arc::new(PeerServerShared {
            handshake: InboundHandshake { acceptor, peers, refused: KeyedLogThrottle::default() },
            limits,
            local,
            service,
            counters: counters.clone(),
        });

        runtime::spawn(accept(listener, shared, close));
        Self { address, counters, closed }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the total traffic of all connections that were ever accepted.
    #[must_use]
    pub fn traffic(&self) -> PeerTraffic {
        self.counters.traffic()
    }

    /// Stops accepting connections and closes the open ones.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }
}

async fn accept<S: PeerService>(
    mut listener: Listener,
    shared: Arc<PeerServerShared<S>>,
    mut close: watch::Receiver<bool>,
) {
    let permits = Arc::new(Semaphore::new(shared.limits.connections));
    loop {
        let accepted = tokio::select! {
            biased;
            _ = close.wait_for(|closed| *closed) => return,
            accepted = listener.accept() => accepted,
        };
        let (socket, address) = match accepted {
            Ok(accepted) => accepted,
            Err(e) => {
                // Most likely the process is out of file descriptors, which may be temporary.
                tracing::warn!("cannot accept a peer connection: {e}");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };

        let Ok(permit) = permits.clone().try_acquire_owned() else {
            tracing::warn!(%address, "too many connections from peers");
            continue;
        };

        let shared = shared.clone();
        let mut close = close.clone();
        runtime::spawn(async move {
            let end = tokio::select! {
                biased;
                _ = close.wait_for(|closed| *closed) => Ok(()),
                end = shared.serve(socket, address) => end,
            };
            if let Err(e) = end {
                tracing::debug!(%address, "connection from a peer ended: {e}");
            }
            drop(permit);
        });
    }
}

/// Closes the response buffer however the connection ends, so that later responses are discarded.
struct CloseOnDrop(Arc<ResponseBuffer>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<S: PeerService> PeerServerShared<S> {
    async fn serve(&self, socket: Socket, address: SocketAddr) -> io::Result<()> {
        let deadline = Instant::now() + self.limits.handshake;
        let late = |_| io::ErrorKind::TimedOut;
        let opened = timeout_at(deadline, self.handshake.open(socket, address.ip())).await;
        let Some((reader, first)) = opened.map_err(late)?? else { return Ok(()) };

        if first.kind == FrameKind::Join {
            return join::serve(reader, &first, &*self.service).await;
        }
        if first.kind == FrameKind::Inquiry
            && let Some(report) = self.service.directory()
        {
            return join::respond(reader, &report).await;
        }

        let greeted = timeout_at(deadline, self.handshake.accept(reader, first, address)).await;
        let Some((reader, hello)) = greeted.map_err(late)?? else { return Ok(()) };
        self.counters.connected();

        let out = CloseOnDrop(ResponseBuffer::new(self.counters.clone()));
        let (mut reader, mut writer) = reader.split(&self.counters);
        let member = self.handshake.peers.addresses(hello.from);
        reader.get_mut().sender_total = member.and_then(|member| member.presence.total_for(hello.class));

        let work = pin!(async {
            match hello.class {
                ConnectionClass::Snapshot => snapshot::receive(&mut reader, &out.0, &self.service).await,
                _ => self.serve_requests(&mut reader, &out.0, &hello, address).await,
            }
        });
        let work = pin!(async {
            tokio::select! {
                biased;
                end = work => end,
                () = self.handshake.peers.replaced(&hello) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer was restarted")),
            }
        });

        let write = pin!(out.0.write_to(&mut writer));
        match futures::future::select(work, write).await {
            Either::Left((end, write)) => {
                out.0.close();
                let _ = timeout(FINAL_FLUSH_TIMEOUT, write).await;
                end
            }
            Either::Right((end, _)) => end,
        }
    }

    /// Handles requests until the peer closes the connection.
    async fn serve_requests(
        &self,
        reader: &mut Reader,
        out: &Arc<ResponseBuffer>,
        hello: &Hello,
        from: SocketAddr,
    ) -> io::Result<()> {
        let count = || Some(self.handshake.peers.addresses(hello.from)?.presence.count_inbound());
        let mut counted = count();
        let mut responses = FuturesUnordered::new();
        let mut silence = interval(self.limits.silence);
        let mut check = interval(CHECK_INTERVAL);
        check.reset();
        let mut buffered = 0;
        let mut has_received = true;

        loop {
            tokio::select! {
                biased;
                // First, because a request reaches Raft when its future is first polled.
                Some(result) = responses.next(), if !responses.is_empty() => {
                    if let Err(failure) = result {
                        send_failures(failure, &mut responses, out);
                    }
                }
                frame = reader.next(), if responses.len() < MAX_IN_FLIGHT => {
                    let Some(frame) = frame? else { return Ok(()) };
                    has_received = true;
                    // A new member may connect before this node knows of it.
                    counted = counted.or_else(count);
                    self.counters.received();
                    if let Some(response) = self.dispatch(frame, out, hello, from)? {
                        responses.push(response);
                    }
                    out.wait_for_capacity().await;
                }
                _ = check.tick() => {
                    // A removed voter is noticed when it requests a vote, but a learner never does that.
                    self.reject_if_removed(hello, out)?;
                    // The peer's ping waits behind that frame. Without a response, it would start the frame over forever.
                    let before = std::mem::replace(&mut buffered, reader.buffered_bytes());
                    if buffered > 0 && buffered != before {
                        put_pong(out, 0, from);
                    }
                }
                _ = silence.tick() => {
                    if !std::mem::take(&mut has_received) && responses.is_empty() {
                        return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer stopped responding"));
                    }
                }
            }
        }
    }

    /// Rejects a peer that was removed after the handshake. The leader no longer contacts it, so it would not find out.
    fn reject_if_removed(&self, peer: &Hello, out: &ResponseBuffer) -> io::Result<()> {
        let Err(reject @ RejectReason::Removed) = self.local.validate_peer(peer) else { return Ok(()) };
        out.put_raw(|out| reject.put(out));
        Err(io::Error::new(io::ErrorKind::ConnectionRefused, reject.to_string()))
    }

    fn dispatch(
        &self,
        frame: PeerFrame,
        out: &Arc<ResponseBuffer>,
        peer: &Hello,
        from: SocketAddr,
    ) -> io::Result<Option<PendingResponse>> {
        let PeerFrame { kind, id, body } = frame;
        let raft = self.service.raft();
        let out = out.clone();
        if matches!(kind, FrameKind::Vote | FrameKind::PreVote) {
            self.reject_if_removed(peer, &out)?;
        }

        Ok(Some(match kind {
            FrameKind::Append => {
                reply(out, id, raft.append_entries(m::append(&body)?), m::put_append_response)
            }
            FrameKind::Commit => {
                let response = raft.append_entries(m::append(&body)?);
                Box::pin(response.map(|_| Ok(())))
            }
            FrameKind::Vote => {
                let (request, is_transfer) = m::vote_request(&body)?;
                reply(out, id, raft.vote(request, is_transfer), m::put_vote_response)
            }
            FrameKind::PreVote => {
                reply(out, id, raft.pre_vote(m::vote_request(&body)?.0), m::put_vote_response)
            }
            FrameKind::Transfer => {
                reply(out, id, raft.transfer_leader(m::transfer(&body)?), m::put_transfer_response)
            }
            FrameKind::Forward => {
                self.service.forward(peer.from, body, ReplySender::new(out, id));
                return Ok(None);
            }
            FrameKind::Ping => {
                if let Some(member) = self.handshake.peers.addresses(peer.from) {
                    member.presence.record_ping();
                }
                put_pong(&out, id, from);
                return Ok(None);
            }
            FrameKind::RepeatHello => {
                let hello = Hello::new(self.local.local_info(), peer.from, peer.class);
                out.put_raw(|out| hello.put(out));
                return Ok(None);
            }
            FrameKind::Reject => {
                let reject = RejectReason::read(&body)?;
                self.local.on_rejected(peer.from, &reject);
                return Err(io::Error::new(io::ErrorKind::ConnectionRefused, reject.to_string()));
            }
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "the frame is not a request")),
        }))
    }
}

fn put_pong(out: &ResponseBuffer, id: u64, from: SocketAddr) {
    out.put(FrameKind::Pong, id, |out| out.extend(from.port().to_le_bytes()));
}

/// The ID of a request, and why Raft did not handle it.
type Failure = (u64, RaftUnavailable);
type PendingResponse = BoxFuture<Result<(), Failure>>;

/// Queues `first` and the other failures that are ready, in request order. A stopping Raft wakes its callers in random
/// order, which would make the simulation nondeterministic.
fn send_failures(first: Failure, responses: &mut FuturesUnordered<PendingResponse>, out: &ResponseBuffer) {
    let mut failures = vec![first];
    while let Some(Some(result)) = responses.next().now_or_never() {
        failures.extend(result.err());
    }
    failures.sort_by_key(|(id, _)| *id);
    for (id, error) in failures {
        out.fail(id, &error.0);
    }
}

/// Returns a future that awaits `call` and queues its response, unless it fails.
fn reply<T: 'static>(
    out: Arc<ResponseBuffer>,
    id: u64,
    call: impl Future<Output = Result<T, RaftUnavailable>> + Send + 'static,
    put: fn(&mut Vec<u8>, &T),
) -> PendingResponse {
    Box::pin(async move {
        let response = call.await.map_err(|error| (id, error))?;
        out.put(FrameKind::Reply, id, |out| put(out, &response));
        Ok(())
    })
}
