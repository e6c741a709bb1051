//! The client side of the transport, which owns all outgoing connections from this node to its peers.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::address::PeerAddress;
use super::counters::{ConnectionCounters, PeerTraffic};
use super::dial::{DialError, PeerDialer};
use super::handshake::hello::{ConnectionClass, Hello};
use super::handshake::reject::RejectReason;
use super::link::Link;
use super::link_state::ResponseCallback;
use super::peer_addresses::PeerAddresses;
use super::service::LocalNode;
use super::tls::keyring::Keyring;
use super::wire::{FrameKind, FrameReader};
use crate::runtime::Connection;
use crate::storage::wal::Histogram;
use crate::types::{Member, NodeId};

/// A silent connection is closed sooner; this only bounds the wait on a busy one.
const PING_DEADLINE: Duration = Duration::from_secs(10);

/// Why a request to a peer got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was certainly not sent, so it had no effect.
    #[error("unreachable reason={0}")]
    Unreachable(Arc<str>),
    /// Too many requests are pending on the connection. The request was not sent, so it had no effect.
    #[error("overloaded")]
    Overloaded,
    /// The request was sent, and the connection was lost before the response. The effect is unknown.
    #[error("connection lost")]
    Lost,
    /// The request was sent, and no response arrived before the deadline. The effect is unknown.
    #[error("timed out")]
    Timeout,
    /// One side rejected the other in the handshake. The request had no effect.
    #[error("rejected: {0}")]
    Refused(RejectReason),
    /// The peer reported that it could not handle the request. The effect is unknown.
    #[error("failed on the peer: {0}")]
    Failed(Arc<str>),
}

impl CallError {
    /// Returns `true` if the request may have had an effect, and `false` if it certainly had none.
    #[must_use]
    pub fn effect_unknown(&self) -> bool {
        matches!(self, Self::Lost | Self::Timeout | Self::Failed(_))
    }
}

/// Connections to the other members. Clones share them.
#[derive(Clone)]
pub struct PeerClient(Arc<Inner>);

struct Inner {
    runtime: Handle,
    dial: Arc<PeerDialer>,
    known: RwLock<KnownPeers>,
    is_muted: AtomicBool,
    is_isolated: AtomicBool,
}

struct KnownPeers {
    members: BTreeMap<NodeId, PeerLinks>,
    closed: bool,
}

struct PeerLinks {
    addresses: Arc<PeerAddresses>,
    links: [Arc<Link>; ConnectionClass::PERSISTENT.len()],
    snapshots: Arc<ConnectionCounters>,
}

impl PeerClient {
    /// Creates a client that dials on demand. Must be called inside a tokio runtime, on which all its tasks will run.
    /// The [`PeerServer`](super::PeerServer) uses the same keyring.
    #[must_use]
    pub fn new(local: Arc<dyn LocalNode>, keyring: Keyring) -> Self {
        Self(Arc::new(Inner {
            runtime: Handle::current(),
            dial: Arc::new(PeerDialer { local, keyring }),
            known: RwLock::new(KnownPeers { members: BTreeMap::new(), closed: false }),
            is_muted: AtomicBool::new(false),
            is_isolated: AtomicBool::new(false),
        }))
    }

    /// Sets a member's address from the membership. Call it for every member at startup and on every membership
    /// change. An open connection to an address that is no longer known is closed.
    pub fn set_member(&self, id: NodeId, member: &Member) {
        let mut known = write(&self.0.known);
        if known.closed {
            return;
        }
        if let Some(peer) = known.members.get(&id) {
            if peer.addresses.set_primary(&member.peer) {
                peer.redirect();
            }
        } else {
            let peer_addresses = PeerAddresses::new(id, &member.peer);
            let timing = self.0.dial.local.timing();
            let links =
                ConnectionClass::PERSISTENT.map(|class| Link::new(peer_addresses.clone(), class, timing));
            known
                .members
                .insert(id, PeerLinks { addresses: peer_addresses, links, snapshots: Arc::default() });
        }
    }

    /// Adds an alternative address for a known member, announced by the member or given by an operator. Later dials
    /// try it too. Open connections stay open.
    pub fn add_address(&self, id: NodeId, address: &str) {
        if let Some(peer) = read(&self.0.known).members.get(&id)
            && peer.addresses.add_alternative(address)
        {
            peer.redirect();
        }
    }

    /// Adds an IP address at which a member was seen. Later dials try it as if the member's host name resolved to it.
    pub fn add_hint(&self, id: NodeId, ip: IpAddr) {
        if let Some(peer) = read(&self.0.known).members.get(&id)
            && peer.addresses.add_hint(ip)
        {
            peer.redirect();
        }
    }

    /// Returns the IP address at which each member that has a host name was last seen.
    pub(crate) fn hints(&self) -> Vec<(NodeId, IpAddr)> {
        let known = read(&self.0.known);
        known.members.iter().filter_map(|(id, peer)| Some((*id, *peer.addresses.hints().first()?))).collect()
    }

    /// Returns the address of the open forwarding connection to a member, or `None` if there is none.
    #[must_use]
    pub fn connected_address(&self, id: NodeId) -> Option<String> {
        self.forwarding_address(id).map(|it| it.address.to_string())
    }

    /// Like [`Self::connected_address`], but `None` for a host name that has long ceased to resolve to the member.
    pub(crate) fn working_address(&self, id: NodeId) -> Option<String> {
        self.forwarding_address(id).filter(|it| !it.is_outdated()).map(|it| it.address.to_string())
    }

    fn forwarding_address(&self, id: NodeId) -> Option<Arc<PeerAddress>> {
        read(&self.0.known).members.get(&id)?.link(ConnectionClass::Forward).connected_address()
    }

    /// Returns a message that explains why a member is unreachable, or `None` if it is reachable or has not been tried.
    /// Gossip tries this connection every second.
    #[must_use]
    pub fn connection_error(&self, id: NodeId) -> Option<String> {
        read(&self.0.known).members.get(&id)?.link(ConnectionClass::Forward).connection_error()
    }

    /// The other members that this node knows of.
    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        read(&self.0.known).members.keys().copied().collect()
    }

    /// All known addresses of the other members, as `host:port`.
    pub(crate) fn all_addresses(&self) -> Vec<String> {
        let known = read(&self.0.known);
        known
            .members
            .values()
            .flat_map(|peer| peer.addresses.candidates())
            .map(|it| String::from(&*it.address))
            .collect()
    }

    /// Whether this node is the only member that it knows of.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        read(&self.0.known).members.is_empty()
    }

    /// Closes the connections to a member that has been removed.
    pub fn remove_member(&self, id: NodeId) {
        if let Some(peer) = write(&self.0.known).members.remove(&id) {
            peer.links.iter().for_each(|link| link.close());
        }
    }

    /// Sends a request to another node's [`PeerService::forward`](super::PeerService::forward). `encode` appends the
    /// request to the write buffer under a lock, so it must not block or call this client. `done` is called exactly
    /// once: on a connection's task or, if nothing can be sent, before this returns.
    pub fn forward(
        &self,
        to: NodeId,
        deadline: Instant,
        encode: impl FnOnce(&mut Vec<u8>),
        done: impl FnOnce(Result<Bytes, CallError>) + Send + 'static,
    ) {
        self.call(to, ConnectionClass::Forward, FrameKind::Forward, deadline, encode, Box::new(done));
    }

    /// Like [`forward`](Self::forward), but returns a future. The request is queued by the call itself, not by the
    /// first poll, and dropping the future does not cancel it.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn forward_async(
        &self,
        to: NodeId,
        deadline: Instant,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> ResponseFuture {
        self.forward_on(to, ConnectionClass::Forward, deadline, encode)
    }

    /// Like [`forward_async`](Self::forward_async), on the connection of this class.
    pub(crate) fn forward_on(
        &self,
        to: NodeId,
        class: ConnectionClass,
        deadline: Instant,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> ResponseFuture {
        self.request(to, class, FrameKind::Forward, deadline, encode)
    }

    /// Makes the requests that were forwarded to a member time out at `deadline` at the latest.
    pub(crate) fn limit_forwarded(&self, to: NodeId, deadline: Instant) {
        if let Some(peer) = read(&self.0.known).members.get(&to) {
            peer.link(ConnectionClass::Forward).limit_deadlines(deadline);
        }
    }

    /// The bytes that have arrived from a member in response to forwarded requests.
    pub(crate) fn response_bytes_received(&self, id: NodeId) -> u64 {
        read(&self.0.known)
            .members
            .get(&id)
            .map_or(0, |peer| peer.link(ConnectionClass::Forward).counters.bytes().0)
    }

    /// Stops or resumes the sending of log entries and heartbeats. openraft has no way to make a leader step down.
    pub(crate) fn mute(&self, is_muted: bool) {
        self.0.is_muted.store(is_muted, Ordering::Release);
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.0.is_muted.load(Ordering::Acquire)
    }

    /// Like [`Self::mute`], for a leader that stays in place, and resumes as soon as a majority responds again.
    pub(crate) fn set_isolated(&self, is_isolated: bool) {
        self.0.is_isolated.store(is_isolated, Ordering::Release);
    }

    pub(crate) fn is_isolated(&self) -> bool {
        self.0.is_isolated.load(Ordering::Acquire)
    }

    pub(super) fn request(
        &self,
        to: NodeId,
        class: ConnectionClass,
        kind: FrameKind,
        deadline: tokio::time::Instant,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> ResponseFuture {
        let (sender, receiver) = oneshot::channel();
        // If the future was dropped, the response is not needed.
        let done = Box::new(move |response| drop(sender.send(response)));
        self.call(to, class, kind, deadline, encode, done);
        ResponseFuture(receiver)
    }

    /// Queues a message that has no response. Returns `false` if no connection is open. `true` does not guarantee
    /// delivery.
    pub(super) fn send_one_way(
        &self,
        to: NodeId,
        class: ConnectionClass,
        kind: FrameKind,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let link = read(&self.0.known).members.get(&to).map(|peer| peer.link(class).clone());
        link.is_some_and(|link| link.send_one_way(kind, encode))
    }

    fn call(
        &self,
        to: NodeId,
        class: ConnectionClass,
        kind: FrameKind,
        deadline: tokio::time::Instant,
        encode: impl FnOnce(&mut Vec<u8>),
        done: ResponseCallback,
    ) {
        let link = read(&self.0.known).members.get(&to).map(|peer| peer.link(class).clone());
        match link {
            Some(link) => link.call((&self.0.runtime, &self.0.dial), kind, deadline, encode, done),
            None => done(Err(CallError::Unreachable("not a known member".into()))),
        }
    }

    /// Measures the round trip of each open connection to a member. With `open_all`, a member that is connected at all
    /// also gets its other connections opened.
    pub fn ping(&self, id: NodeId, open_all: bool) {
        let Some(links) = read(&self.0.known).members.get(&id).map(|peer| peer.links.clone()) else { return };
        if !links.iter().any(|link| link.is_connected() == Some(true)) {
            return links[0].counters.missed_ping();
        }

        let sent = Instant::now();
        for link in links {
            let is_open = link.is_connected() == Some(true);
            let counters = link.counters.clone();
            // A ping that had to wait for the handshake is no measurement.
            let done = Box::new(move |pong: Result<Bytes, CallError>| {
                if is_open && pong.is_ok() {
                    counters.pinged(sent.elapsed());
                }
            });

            if is_open || open_all {
                link.call(
                    (&self.0.runtime, &self.0.dial),
                    FrameKind::Ping,
                    sent + PING_DEADLINE,
                    |_| {},
                    done,
                );
            }
        }
    }

    /// The round trip to a member on its least busy connection; `None` if none has been measured.
    #[must_use]
    pub fn round_trip(&self, id: NodeId) -> Option<Duration> {
        read(&self.0.known).members.get(&id)?.links.iter().filter_map(|link| link.counters.round_trip()).min()
    }

    /// Opens a dedicated connection for one snapshot.
    pub(super) async fn dial_snapshot(
        &self,
        to: NodeId,
    ) -> Result<(FrameReader<Connection>, Arc<ConnectionCounters>), DialError> {
        let peer = read(&self.0.known).members.get(&to).map(|p| (p.addresses.clone(), p.snapshots.clone()));
        let unknown = || std::io::Error::new(std::io::ErrorKind::NotFound, "not a known member");
        let (peer_addresses, counters) = peer.ok_or_else(unknown)?;
        let reached = self.0.dial.dial(&peer_addresses, ConnectionClass::Snapshot).await?;
        counters.connected();
        Ok((reached.reader, counters))
    }

    /// Whether this member is receiving or loading a snapshot from this node.
    pub(crate) fn is_sending_snapshot(&self, to: NodeId) -> bool {
        read(&self.0.known).members.get(&to).is_some_and(|peer| peer.snapshots.has_transfer())
    }

    pub(crate) fn keyring(&self) -> &Keyring {
        &self.dial().keyring
    }

    pub(super) fn dial(&self) -> &PeerDialer {
        &self.0.dial
    }

    pub(super) fn addresses(&self, id: NodeId) -> Option<Arc<PeerAddresses>> {
        read(&self.0.known).members.get(&id).map(|peer| peer.addresses.clone())
    }

    /// Resolves when a process other than the sender of `hello` has completed a handshake as the same member.
    pub(super) async fn replaced(&self, hello: &Hello) {
        match self.addresses(hello.from) {
            Some(member) => member.replaced(hello.process).await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.0.dial.local.local_info().id
    }

    /// Whether some connection to the peer works; `None` if none has been tried.
    #[must_use]
    pub fn reachable(&self, id: NodeId) -> Option<bool> {
        let known = read(&self.0.known);
        let tried = known.members.get(&id)?.links.iter().filter_map(|link| link.is_connected());
        tried.reduce(|some, works| some || works)
    }

    /// Returns the traffic counters for each peer and connection class.
    #[must_use]
    pub fn traffic(&self) -> Vec<(NodeId, ConnectionClass, PeerTraffic)> {
        let known = read(&self.0.known);
        let of_peer = |(id, peer): (&NodeId, &PeerLinks)| {
            let lasting =
                ConnectionClass::PERSISTENT.map(|class| (*id, class, peer.link(class).counters.traffic()));
            lasting.into_iter().chain([(*id, ConnectionClass::Snapshot, peer.snapshots.traffic())])
        };
        known.members.iter().flat_map(of_peer).collect()
    }

    /// Returns the round trips of the pings on each member's control connection, in microseconds.
    #[must_use]
    pub fn ping_micros(&self) -> Vec<(NodeId, Arc<Histogram>)> {
        let known = read(&self.0.known);
        let pings = |peer: &PeerLinks| peer.link(ConnectionClass::Control).counters.ping_micros.clone();
        known.members.iter().map(|(id, peer)| (*id, pings(peer))).collect()
    }

    /// Fails all pending requests and closes all connections. Later calls fail with [`CallError::Unreachable`].
    pub fn close(&self) {
        let mut known = write(&self.0.known);
        known.closed = true;
        for peer in std::mem::take(&mut known.members).into_values() {
            peer.links.iter().for_each(|link| link.close());
        }
    }
}

impl PeerLinks {
    fn redirect(&self) {
        self.links.iter().for_each(|link| link.redirect());
    }

    fn link(&self, class: ConnectionClass) -> &Arc<Link> {
        match class {
            ConnectionClass::Append => &self.links[0],
            ConnectionClass::Control => &self.links[1],
            ConnectionClass::Forward | ConnectionClass::Snapshot => &self.links[2],
        }
    }
}

/// A future of the response to a request that is already queued.
#[must_use]
pub struct ResponseFuture(oneshot::Receiver<Result<Bytes, CallError>>);

impl Future for ResponseFuture {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // The callback is dropped unused only if the runtime has shut down.
        Pin::new(&mut self.0).poll(cx).map(|response| response.unwrap_or(Err(CallError::Lost)))
    }
}

fn read(known: &RwLock<KnownPeers>) -> RwLockReadGuard<'_, KnownPeers> {
    known.read().unwrap_or_else(PoisonError::into_inner)
}

fn write(known: &RwLock<KnownPeers>) -> RwLockWriteGuard<'_, KnownPeers> {
    known.write().unwrap_or_else(PoisonError::into_inner)
}
