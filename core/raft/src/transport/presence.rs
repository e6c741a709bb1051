//! Tracks what arrives from a member, and tells whether its process has exited
//! (`docs/internals/design/replication.md`).
//!
//! After an exit, the kernel closes the connections that the process had opened, and refuses new ones. A proxy that exits looks the same, so
//! only an address that was reached without one counts.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_store::InjectedBug;
use tokio::sync::watch;
use tokio::time::Instant;

use super::client::PeerClient;
use super::handshake::hello::ConnectionClass;
use super::write_buffer::lock;
use crate::runtime::Socket;
use crate::types::NodeId;

/// Members ping each other once a second.
const PING_GAP: Duration = Duration::from_millis(1400);

/// The two ends of an outgoing connection.
#[derive(Clone, Copy)]
pub struct Endpoints {
    pub local_port: u16,
    pub remote: SocketAddr,
}

/// The signs that one member's process is running.
#[derive(Default)]
pub struct Presence {
    /// The number of connections that the member has open to this node.
    inbound: watch::Sender<usize>,
    /// Where the member itself accepts connections.
    direct: Mutex<Option<SocketAddr>>,
    last_ping: Mutex<Option<Instant>>,
    /// When the member last opened a connection after having none.
    connected: Mutex<Option<Instant>>,
    /// The bytes that it has sent as log entries and snapshots, and as forwarded requests.
    log_bytes: Arc<AtomicU64>,
    forwarded_bytes: Arc<AtomicU64>,
}

/// Counts a connection from a member until it is dropped.
pub struct InboundGuard(watch::Sender<usize>);

impl Drop for InboundGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl Presence {
    pub fn count_inbound(&self) -> InboundGuard {
        if *self.inbound.borrow() == 0 {
            *lock(&self.connected) = Some(Instant::now());
        }
        self.inbound.send_modify(|count| *count += 1);
        InboundGuard(self.inbound.clone())
    }

    /// Returns the total to which the bytes on a connection from the member count.
    pub fn total_for(&self, class: ConnectionClass) -> Option<Arc<AtomicU64>> {
        match class {
            ConnectionClass::Append | ConnectionClass::Snapshot => Some(self.log_bytes.clone()),
            ConnectionClass::Forward => Some(self.forwarded_bytes.clone()),
            ConnectionClass::Control => None,
        }
    }

    pub fn record_ping(&self) {
        *lock(&self.last_ping) = Some(Instant::now());
    }

    /// A pong has the source port that the member sees, which a proxy changes. Releases up to 0.1.3 send none.
    pub fn record_pong(&self, body: &[u8], ends: Endpoints) {
        *lock(&self.direct) = (body == ends.local_port.to_le_bytes()).then_some(ends.remote);
    }
}

impl PeerClient {
    /// Whether a connection from the member to this node works.
    pub(crate) fn is_pinged_by(&self, id: NodeId) -> bool {
        self.addresses(id).is_some_and(|member| {
            let Presence { inbound, last_ping, .. } = &member.presence;
            *inbound.borrow() > 0 && lock(last_ping).is_some_and(|at| at.elapsed() < PING_GAP)
        })
    }

    /// When the member last pinged this node, unless all its connections have closed since.
    pub(crate) fn last_ping(&self, id: NodeId) -> Option<Instant> {
        let member = self.addresses(id)?;
        let Presence { inbound, last_ping, connected, .. } = &member.presence;
        let connected = (*lock(connected))?;
        let pinged = (*lock(last_ping))?;
        (*inbound.borrow() > 0 && pinged >= connected).then_some(pinged)
    }

    /// The bytes of log entries and snapshots that have arrived from a member, including those of incomplete frames.
    pub(crate) fn log_bytes_received(&self, id: NodeId) -> u64 {
        self.addresses(id).map_or(0, |member| member.presence.log_bytes.load(Ordering::Relaxed))
    }

    /// The bytes of forwarded requests that have arrived from all members.
    pub(crate) fn forwarded_bytes_received(&self) -> u64 {
        let members = self.ids().into_iter().filter_map(|id| self.addresses(id));
        members.map(|member| member.presence.forwarded_bytes.load(Ordering::Relaxed)).sum()
    }

    /// Resolves when a member has had connections to this node, and the last one has closed.
    pub(crate) async fn disconnected(&self, id: NodeId) {
        let Some(member) = self.addresses(id) else { return std::future::pending().await };
        let mut inbound = member.presence.inbound.subscribe();
        drop(inbound.wait_for(|count| *count > 0).await);
        drop(inbound.wait_for(|count| *count == 0).await);
    }

    /// Whether a member has no connection to this node, and its port refuses one now. The caller must add a timeout.
    pub(crate) async fn has_exited(&self, id: NodeId) -> bool {
        let Some(member) = self.addresses(id) else { return false };
        let Presence { inbound, direct, .. } = &member.presence;
        let Some(address) = lock(direct).filter(|_| *inbound.borrow() == 0) else { return false };
        InjectedBug::ClosedConnectionElects.is_on()
            || Socket::connect(address).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }
}

#[cfg(test)]
mod tests;
