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

use super::address::Address;
use super::dial::{Dial, first};
use super::hello::{Class, Hello};
use super::whereabouts::Whereabouts;
use crate::types::NodeId;

/// The timeout of a probe. It is shorter than the timeout of the hello exchange.
const QUESTION: Duration = Duration::from_secs(1);

/// Logs the two addresses at which processes run as the same member.
pub fn noticed(member: NodeId, one: &str, other: &str) {
    tracing::warn!(
        member,
        one,
        other,
        "two processes run as one member: one of them has a copied data directory"
    );
}

impl Dial {
    /// Returns an address at which a different process runs as the member that sent `theirs`. `here` is the address of
    /// the sender, if this node dialed it.
    pub async fn twin(
        &self,
        member: &Whereabouts,
        theirs: &Hello,
        here: Option<&Arc<Address>>,
    ) -> Option<Arc<str>> {
        if theirs.process == 0 || member.process() == theirs.process {
            return None;
        }
        let elsewhere = |place: &Arc<Address>| here.is_none_or(|here| !Arc::ptr_eq(here, place));
        let places = member.places().into_iter().filter(elsewhere);
        let mut answers: FuturesUnordered<_> = places
            .map(|place| async move {
                let process = self.who_lives(&place, member.id).await?;
                (process != 0 && process != theirs.process).then(|| place.address.clone())
            })
            .collect();
        let another = async {
            loop {
                match answers.next().await {
                    Some(None) => {}
                    Some(another) => return another,
                    None => return None,
                }
            }
        };
        timeout(self.local.timing().with_round_trips(QUESTION, 3), another).await.ok().flatten()
    }

    /// Returns the ID of the process that runs as `member` at an address. The probe's own process ID is 0, so that the
    /// peer does not probe back.
    async fn who_lives(&self, place: &Arc<Address>, member: NodeId) -> Option<u64> {
        let ways = place.look_up().await.ok()?.into_iter().map(|address| async move {
            let asked = async {
                let mut reader = self.connect(place, address).await?;
                let anonymous =
                    || Hello { process: 0, ..Hello::new(self.local.greeting(), member, Class::Control) };
                self.exchange(&mut reader, anonymous).await
            };
            asked.await.map_err(|e| vec![e])
        });
        let theirs = first(ways).await.ok()?;
        let is_member = theirs.from == member && theirs.cluster == self.local.greeting().cluster;
        is_member.then_some(theirs.process)
    }
}
