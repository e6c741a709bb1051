//! Detects two processes that run as the same member. Any peer that connects to both can detect it.
//!
//! With a copied data directory, a member can vote twice, or become the leader at an address that no peer dials. So
//! each process generates a random ID and sends it in its hellos. A new ID for a member means that the member was
//! restarted, moved or copied. To tell which, the peer probes the member's known addresses, and rejects the new process
//! if another one responds there. The handshake completes only after that, so the copy has neither voted nor appended.
//!
//! A legitimate process is not rejected:
//! - After any number of restarts, its address is either its own or unused.
//! - If it is not listening yet, nothing responds, and the probe times out before the handshake does.
//! - If it has moved, the old address is unused or belongs to another node.
//! - After a power failure, only a dead connection to the old process remains, and that responds to no hello.
//! - If it exits during the probe, no rejection is sent and nothing is logged.
//!
//! A copy that connects while the original is down is accepted in its place. When the original returns, its ID becomes
//! the known one, which closes all connections of the copy. The copy then reconnects and is rejected.
//!
//! Versions without this check send the ID 0. They are not probed, and never receive this rejection.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::timeout;

use super::hello::{ConnectionClass, Hello};
use crate::transport::address::PeerAddress;
use crate::transport::dial::{PeerDialer, try_sockets};
use crate::transport::peer_addresses::PeerAddresses;
use crate::types::NodeId;

/// The timeout of a probe. It is shorter than the timeout of the hello exchange.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Logs the two addresses at which processes run as the same member.
pub fn log_duplicate(member: NodeId, one: &str, other: &str) {
    tracing::warn!(
        member,
        one,
        other,
        "two processes run as one member: one of them has a copied data directory"
    );
}

impl PeerDialer {
    /// Returns an address at which a different process runs as the member that sent `theirs`. `here` is the address of
    /// the sender, if this node dialed it.
    pub async fn find_duplicate_process(
        &self,
        member: &PeerAddresses,
        theirs: &Hello,
        here: Option<&Arc<PeerAddress>>,
    ) -> Option<Arc<str>> {
        if theirs.process == 0 || member.process() == theirs.process {
            return None;
        }

        let elsewhere =
            |peer_address: &Arc<PeerAddress>| here.is_none_or(|here| !Arc::ptr_eq(here, peer_address));
        let places = member.candidates().into_iter().filter(elsewhere);
        let mut responses: FuturesUnordered<_> = places
            .map(|peer_address| async move {
                let process = self.probe_process(&peer_address, member).await?;
                (process != 0 && process != theirs.process).then(|| peer_address.address.clone())
            })
            .collect();

        let another = async {
            loop {
                match responses.next().await {
                    Some(None) => {}
                    Some(another) => return another,
                    None => return None,
                }
            }
        };
        timeout(self.local.timing().with_round_trips(PROBE_TIMEOUT, 3), another).await.ok().flatten()
    }

    /// Returns the ID of the process that runs as `member` at an address. The probe's own process ID is 0, so that the
    /// peer does not probe back.
    async fn probe_process(&self, peer_address: &Arc<PeerAddress>, member: &PeerAddresses) -> Option<u64> {
        let query = |address| async move {
            let (mut reader, _) = self.connect(peer_address, address).await?;
            let anonymous = || Hello {
                process: 0,
                ..Hello::new(self.local.local_info(), member.id, ConnectionClass::Control)
            };
            self.exchange_hellos(&mut reader, anonymous).await
        };
        let theirs = try_sockets(peer_address, member, query).await.ok()?;
        let is_member = theirs.from == member.id && theirs.cluster == self.local.local_info().cluster;
        is_member.then_some(theirs.process)
    }
}
