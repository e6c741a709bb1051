//! Tells whether a member's process has exited, from what its machine's kernel reports (ADR 0062).
//!
//! The kernel closes the connections that the process had opened, and refuses new ones. A proxy that exits looks the same, so
//! only an address that was reached without one counts.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Mutex;

use coracle_store::InjectedBug;
use tokio::sync::watch;

use super::client::PeerClient;
use super::write_buffer::lock;
use crate::runtime::Socket;
use crate::types::NodeId;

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
        self.inbound.send_modify(|count| *count += 1);
        InboundGuard(self.inbound.clone())
    }

    /// A pong has the source port that the member sees, which a proxy changes. Releases up to 0.1.3 send none.
    pub fn record_pong(&self, body: &[u8], ends: Endpoints) {
        *lock(&self.direct) = (body == ends.local_port.to_le_bytes()).then_some(ends.remote);
    }
}

impl PeerClient {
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
        let Presence { inbound, direct } = &member.presence;
        let Some(address) = lock(direct).filter(|_| *inbound.borrow() == 0) else { return false };
        InjectedBug::ClosedConnectionElects.is_on()
            || Socket::connect(address).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }
}
