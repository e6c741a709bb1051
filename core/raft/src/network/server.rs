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

use futures::future::Either;
use futures::stream::{FuturesUnordered, StreamExt};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Semaphore, watch};
use tokio::time::{interval, sleep, timeout};

use super::client::Peers;
use super::counters::{Counters, Traffic};
use super::hello::{Class, Hello};
use super::messages as m;
use super::out::{Out, ReplySender};
use super::reject::Reject;
use super::seldom::Seldom;
use super::service::{BoxFuture, Local, RaftService, Service, Unavailable};
use super::snapshot;
use super::tls::Acceptor;
use super::welcome::Welcome;
use super::wire::{Frame, Kind, Reader};
use crate::world::{self, Listener, Socket};

/// The limit on Raft requests in progress per connection.
const IN_FLIGHT: usize = 128;
/// How often the server checks whether a connected peer has been removed.
const STILL_MEMBER: Duration = Duration::from_secs(2);
/// How long to keep writing the remaining responses when a connection ends.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The resource limits and timeouts of the peer listener.
#[derive(Debug, Clone)]
pub struct Limits {
    /// The limit on open connections, including those in the handshake. Further ones are closed immediately.
    pub connections: usize,
    /// The timeout for TLS and the hello exchange.
    pub handshake: Duration,
    /// A connection that is silent for this long is closed, at the latest after twice as long. Peers ping far more
    /// often.
    pub silence: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        // Use at most a quarter of the file descriptor limit, because the log needs descriptors too.
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections = usize::try_from(files / 4).map_or(256, |quarter| quarter.min(256));
        Self { connections, handshake: Duration::from_secs(5), silence: Duration::from_mins(1) }
    }
}

/// A running peer listener. Dropping it closes the listener and its connections.
pub struct Server {
    address: SocketAddr,
    counters: Arc<Counters>,
    closed: watch::Sender<bool>,
}

struct Shared<S> {
    welcome: Welcome,
    limits: Limits,
    local: Arc<dyn Local>,
    service: Arc<S>,
    counters: Arc<Counters>,
}

impl Server {
    /// Starts accepting peer connections on `listener`. Must be called inside a tokio runtime.
    ///
    /// # Panics
    /// If the listener has no local address.
    pub fn start<S: Service>(
        listener: impl Into<Listener>,
        limits: Limits,
        peers: Peers,
        service: Arc<S>,
    ) -> Self {
        let acceptor = Acceptor::new(peers.dial().keyring.clone()).for_peers();
        let listener = listener.into();
        let address = listener.address().expect("a listener is bound");
        let counters = Arc::<Counters>::default();
        let (closed, close) = watch::channel(false);
        let local = peers.dial().local.clone();
        let shared = Arc::new(Shared {
            welcome: Welcome { acceptor, peers, refused: Seldom::default() },
            limits,
            local,
            service,
            counters: counters.clone(),
        });
        world::spawn(accept(listener, shared, close));
        Self { address, counters, closed }
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the total traffic of all connections that were ever accepted.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.counters.traffic()
    }

    /// Stops accepting connections and closes the open ones.
    pub fn close(&self) {
        self.closed.send_replace(true);
    }
}

async fn accept<S: Service>(
    mut listener: Listener,
    shared: Arc<Shared<S>>,
    mut close: watch::Receiver<bool>,
) {
    let places = Arc::new(Semaphore::new(shared.limits.connections));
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
        let Ok(place) = places.clone().try_acquire_owned() else {
            tracing::warn!(%address, "too many connections from peers");
            continue;
        };
        let (shared, mut close) = (shared.clone(), close.clone());
        world::spawn(async move {
            let end = tokio::select! {
                biased;
                _ = close.wait_for(|closed| *closed) => Ok(()),
                end = shared.serve(socket, address) => end,
            };
            if let Err(e) = end {
                tracing::debug!(%address, "connection from a peer ended: {e}");
            }
            drop(place);
        });
    }
}

/// Closes the response buffer however the connection ends, so that later responses are discarded.
struct ClosesOut(Arc<Out>);

impl Drop for ClosesOut {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl<S: Service> Shared<S> {
    async fn serve(&self, socket: Socket, address: SocketAddr) -> io::Result<()> {
        let greeted = timeout(self.limits.handshake, self.welcome.greet(socket, address)).await;
        let Some((reader, hello)) = greeted.map_err(|_| io::ErrorKind::TimedOut)?? else { return Ok(()) };
        self.counters.connected();
        let out = ClosesOut(Out::new(self.counters.clone()));
        let (mut reader, mut writer) = reader.split(&self.counters);
        let work = pin!(async {
            match hello.class {
                Class::Snapshot => snapshot::receive(&mut reader, &out.0, &self.service).await,
                _ => self.answer(&mut reader, &out.0, &hello).await,
            }
        });
        let work = pin!(async {
            tokio::select! {
                biased;
                end = work => end,
                () = self.welcome.peers.replaced(&hello) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer was restarted")),
            }
        });
        let write = pin!(out.0.write_to(&mut writer));
        match futures::future::select(work, write).await {
            Either::Left((end, write)) => {
                out.0.close();
                let _ = timeout(LAST_WORDS, write).await;
                end
            }
            Either::Right((end, _)) => end,
        }
    }

    /// Handles requests until the peer closes the connection.
    async fn answer(&self, reader: &mut Reader, out: &Arc<Out>, hello: &Hello) -> io::Result<()> {
        let mut answers = FuturesUnordered::new();
        let mut silence = interval(self.limits.silence);
        let mut still_member = interval(STILL_MEMBER);
        still_member.reset();
        let mut heard = true;
        loop {
            tokio::select! {
                biased;
                // First, because a request reaches Raft when its future is first polled.
                Some(()) = answers.next(), if !answers.is_empty() => {}
                frame = reader.next(), if answers.len() < IN_FLIGHT => {
                    let Some(frame) = frame? else { return Ok(()) };
                    heard = true;
                    self.counters.received();
                    if let Some(answer) = self.dispatch(frame, out, hello)? {
                        answers.push(answer);
                    }
                    out.room().await;
                }
                // A removed voter is noticed when it requests a vote, but a learner never does that.
                _ = still_member.tick() => self.turn_away_if_removed(hello, out)?,
                _ = silence.tick() => {
                    if !std::mem::take(&mut heard) && answers.is_empty() {
                        return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer stopped responding"));
                    }
                }
            }
        }
    }

    /// Rejects a peer that was removed after the handshake. The leader no longer contacts it, so it would not find out.
    fn turn_away_if_removed(&self, peer: &Hello, out: &Out) -> io::Result<()> {
        let Err(reject @ Reject::Removed) = self.local.judge(peer) else { return Ok(()) };
        out.put_raw(|out| reject.put(out));
        Err(io::Error::new(io::ErrorKind::ConnectionRefused, reject.to_string()))
    }

    fn dispatch(&self, frame: Frame, out: &Arc<Out>, peer: &Hello) -> io::Result<Option<BoxFuture<()>>> {
        let Frame { kind, id, body } = frame;
        let raft = self.service.raft();
        let out = out.clone();
        if matches!(kind, Kind::Vote | Kind::PreVote) {
            self.turn_away_if_removed(peer, &out)?;
        }
        Ok(Some(match kind {
            Kind::Append if peer.class == Class::Control => {
                reply(out, id, raft.heartbeat(m::append(&body)?), m::put_append_response)
            }
            Kind::Append => reply(out, id, raft.append_entries(m::append(&body)?), m::put_append_response),
            Kind::Commit => {
                let told = raft.append_entries(m::append(&body)?);
                Box::pin(async move { drop(told.await) })
            }
            Kind::Vote => reply(out, id, raft.vote(m::vote_request(&body)?), m::put_vote_response),
            Kind::PreVote => reply(out, id, raft.pre_vote(m::vote_request(&body)?), m::put_vote_response),
            Kind::Transfer => {
                reply(out, id, raft.transfer_leader(m::transfer(&body)?), m::put_transfer_response)
            }
            Kind::Forward => {
                self.service.forward(peer.from, body, ReplySender::new(out, id));
                return Ok(None);
            }
            Kind::Ping => {
                out.put(Kind::Pong, id, |_| {});
                return Ok(None);
            }
            Kind::Again => {
                let hello = Hello::new(self.local.greeting(), peer.from, peer.class);
                out.put_raw(|out| hello.put(out));
                return Ok(None);
            }
            Kind::Reject => {
                let reject = Reject::read(&body)?;
                self.local.refused(peer.from, &reject);
                return Err(io::Error::new(io::ErrorKind::ConnectionRefused, reject.to_string()));
            }
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "the frame is not a request")),
        }))
    }
}

/// Returns a future that awaits `call` and queues its result as the response.
fn reply<T: 'static>(
    out: Arc<Out>,
    id: u64,
    call: impl Future<Output = Result<T, Unavailable>> + Send + 'static,
    put: fn(&mut Vec<u8>, &T),
) -> BoxFuture<()> {
    Box::pin(async move {
        match call.await {
            Ok(response) => out.put(Kind::Reply, id, |out| put(out, &response)),
            Err(e) => out.fail(id, &e.0),
        }
    })
}
