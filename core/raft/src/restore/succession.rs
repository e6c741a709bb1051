//! Stops a cluster that a restore or recovery has replaced (ADR 0033).
//!
//! The successor is passive: it never dials the old members, and only responds when they dial it as a peer. An old
//! member that gets this response, or learns of it from another member, decides as follows:
//!
//! - If the operator declared the replacement, the member stops.
//! - Otherwise the successor may be a trial. The member stops only if its own cluster does not serve.
//!
//! Both decisions are durable. A starting node takes no part in consensus until it has tried each member once.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_store::Incarnation;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::bootstrap::data_dir;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::node::{StartError, Unavailable};
use crate::runtime;
use crate::runtime::files;
use crate::state::inner::NodeInner;
use crate::transport::KeyedLogThrottle;

/// A node does not start on a directory that has this file. The file contains the reason.
pub const REPLACED: &str = "REPLACED";
/// The ids of the undeclared successors that were met while this cluster served, one per line.
pub const TRIALS: &str = "TRIALS";

/// How long a member may take to respond to gossip when a node starts or stops.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a running cluster has to show that it is serving. This allows for several elections.
const SERVING_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster that was created from the data of this one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Successor {
    #[n(0)]
    cluster: ByteArray<16>,
    #[n(1)]
    is_declared: bool,
    /// The member at whose address it responded, for use in messages.
    #[n(2)]
    member: String,
    /// The incarnation that it replaces, if it names one. A member that does not know its own incarnation yet may
    /// gossip a successor that the others can rule out.
    #[n(3)]
    pub replaces: Option<Incarnation>,
}

impl Successor {
    pub fn new(cluster: u128, is_declared: bool, member: String, replaces: Option<Incarnation>) -> Self {
        Self { cluster: cluster.to_be_bytes().into(), is_declared, member, replaces }
    }

    fn cluster(&self) -> u128 {
        u128::from_be_bytes(*self.cluster)
    }
}

/// What this node knows about the predecessors and successors of its cluster.
pub struct Succession {
    data: PathBuf,
    /// Whether this node may take part in consensus.
    is_cleared: watch::Sender<bool>,
    /// The successor that [`run`] has to decide about, or that this node stops for.
    found: watch::Sender<Option<Successor>>,
    trials: Mutex<BTreeSet<u128>>,
    conflicts: AtomicU64,
    logged: KeyedLogThrottle<u128>,
}

impl Succession {
    pub fn new(data: PathBuf) -> Self {
        let trials = files::read_text(&*files::current(), &data.join(TRIALS)).unwrap_or_default();
        let trials = trials.lines().filter_map(|line| u128::from_str_radix(line, 16).ok()).collect();
        Self {
            data,
            is_cleared: watch::Sender::new(false),
            found: watch::Sender::new(None),
            trials: Mutex::new(trials),
            conflicts: AtomicU64::new(0),
            logged: KeyedLogThrottle::default(),
        }
    }

    pub fn is_cleared(&self) -> bool {
        *self.is_cleared.borrow()
    }

    /// Never resolves on a node that stops for a successor.
    pub async fn cleared(&self) {
        let _ = self.is_cleared.subscribe().wait_for(|is_cleared| *is_cleared).await;
    }

    /// Returns the successor under consideration, so that it can be gossiped to the other members.
    pub fn found(&self) -> Option<Successor> {
        self.found.borrow().clone()
    }

    /// Connection attempts between this node and a predecessor or successor of its cluster.
    pub fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }

    /// Records a successor that this node or another member has dialed.
    pub fn met_successor(&self, successor: Successor) {
        self.conflicts.fetch_add(1, Ordering::Relaxed);
        let cluster = successor.cluster();
        if successor.is_declared || !self.trials().contains(&cluster) {
            self.found.send_if_modified(|found| {
                let is_new = found.as_ref().is_none_or(|found| successor.is_declared && !found.is_declared);
                if is_new {
                    *found = Some(successor);
                }
                is_new
            });
        } else if self.logged.should_log(cluster) {
            tracing::error!(
                other = format_args!("{cluster:032x}"),
                "two clusters run on the same data: a cluster restored from a backup of this one responds at the address of {}. This cluster was serving, so it continues. Stop one of the two",
                successor.member
            );
        }
    }

    /// Records that a member of a cluster that this one replaces has dialed this node.
    pub fn met_predecessor(&self, cluster: u128, member: u64) {
        self.conflicts.fetch_add(1, Ordering::Relaxed);
        if self.logged.should_log(cluster) {
            tracing::error!(
                other = format_args!("{cluster:032x}"),
                member,
                "a member of the cluster that this one replaces is running, and was rejected. If it does not stop by itself, stop it: the old members can form a second cluster. But if that cluster was bootstrapped again since this restore, and is the one in use, stop this node instead"
            );
        }
    }

    fn trials(&self) -> MutexGuard<'_, BTreeSet<u128>> {
        self.trials.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records durably that this node must not stop for this successor. After a restart, it would no longer know that
    /// this cluster was serving.
    async fn ignore(&self, successor: &Successor) {
        let text = {
            let mut trials = self.trials();
            trials.insert(successor.cluster());
            trials.iter().fold(String::new(), |text, id| text + &format!("{id:032x}\n"))
        };
        self.found.send_if_modified(|found| found.take_if(|found| found == successor).is_some());
        self.write(TRIALS, text).await;
    }

    async fn write(&self, file: &'static str, text: String) {
        let data = self.data.clone();
        let written =
            runtime::spawn_blocking(move || data_dir::write_atomically(&data, file, text.as_bytes())).await;
        if let Err(error) = written.map_err(io::Error::other).flatten() {
            tracing::error!(%error, file, "cannot write to the data directory");
        }
    }
}

/// Fails for a directory whose cluster is known to be replaced.
pub fn check_not_replaced(data: &Path) -> Result<(), StartError> {
    let path = data.join(REPLACED);
    match files::read_text(&*files::current(), &path) {
        Ok(cause) => Err(StartError::Refused(with_advice(cause.trim(), data))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(StartError::Data(format!("cannot read {}: {error}", path.display()))),
    }
}

fn with_advice(cause: &str, data: &Path) -> String {
    format!(
        "{cause}. This node stays stopped, so that there are not two clusters. Its data directory may hold writes that the new cluster lacks. To join the new cluster, move the directory aside, and start with an empty one and --join. If the replacement was a mistake, stop all members of the new cluster, delete {} on each old member, and start the old members again",
        data.join(REPLACED).display()
    )
}

/// Clears the node for consensus, then decides about each successor that it meets.
pub async fn run(node: Arc<NodeInner>) {
    let succession = &node.peer_tracker.succession;
    // So far, the transport knows only the members listed in the identity file.
    let membership = node.raft.with_raft_state(|state| state.membership_state.effective().clone()).await;
    let Ok(membership) = membership else { return };
    for (id, member) in membership.membership().nodes().filter(|(id, _)| **id != node.id) {
        node.peers.set_member(*id, member);
    }
    let has_leader = exchange_gossip(&node, true).await;
    if let Some(successor) = succession.found().filter(|found| found.is_declared || !has_leader) {
        return stop(&node, &successor).await;
    }
    succession.is_cleared.send_replace(true);

    let mut found = succession.found.subscribe();
    while node.check_running().is_ok() {
        let Some(successor) = found.wait_for(Option::is_some).await.ok().and_then(|it| it.clone()) else {
            return;
        };
        if successor.is_declared {
            return stop(&node, &successor).await;
        }
        match node.read_barrier(Instant::now() + node.timing.scale(SERVING_CHECK_TIMEOUT)).await {
            Ok(()) | Err(Unavailable::Behind) => succession.ignore(&successor).await,
            Err(Unavailable::NoLeader) if node.check_running().is_ok() => {
                return stop(&node, &successor).await;
            }
            Err(_) => sleep(GOSSIP_TIMEOUT).await,
        }
    }
}

/// Exchanges gossip with each member once. With `until_leader`, it stops as soon as a member reports a leader. Returns
/// whether any member has a leader.
async fn exchange_gossip(node: &NodeInner, until_leader: bool) -> bool {
    let request = &PeerRequest::Query(PeerQuery::Gossip(node.build_gossip()));
    let deadline = Instant::now() + node.timing.with_round_trips(GOSSIP_TIMEOUT, 8);
    let mut responses: FuturesUnordered<_> =
        node.peers.ids().into_iter().map(|peer| node.call_peer(peer, request, deadline)).collect();
    let mut has_leader = false;
    while let Some(response) = responses.next().await {
        if let Ok(PeerResponse::Gossip(gossip)) = response {
            has_leader |= gossip.has_leader;
            node.receive_gossip(gossip);
        }
        if has_leader && until_leader {
            break;
        }
    }
    has_leader
}

async fn stop(node: &NodeInner, successor: &Successor) {
    let succession = &node.peer_tracker.succession;
    succession.is_cleared.send_replace(false);
    node.shared.stop();
    if let Some(reason) = node.peer_tracker.cannot_bootstrap(&successor.member) {
        return node.shared.fail(&reason);
    }
    let cause = format!(
        "this cluster was replaced: {} now belongs to cluster {:032x}, which `coracle recover` or `coracle snapshot restore` created from this cluster's data",
        successor.member,
        successor.cluster()
    );
    // The others may not reach the successor, and may be a majority without this node.
    tokio::join!(succession.write(REPLACED, format!("{cause}\n")), exchange_gossip(node, false));
    node.shared.fail(&with_advice(&cause, &succession.data));
}
