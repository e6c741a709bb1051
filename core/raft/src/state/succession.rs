//! What a node knows about the clusters that its own replaces, or that replace it. `restore::succession` acts on it.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::messages::gossip::Successor;
use crate::runtime::{self, files};
use crate::storage::data_dir::{self, TRIALS};
use crate::transport::KeyedLogThrottle;

/// What this node knows about the predecessors and successors of its cluster.
pub struct Succession {
    pub data: PathBuf,
    /// Whether this node may take part in consensus.
    pub is_cleared: watch::Sender<bool>,
    /// The successor that the succession task has to decide about, or that this node stops for.
    pub found: watch::Sender<Option<Successor>>,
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
    pub async fn ignore(&self, successor: &Successor) {
        let text = {
            let mut trials = self.trials();
            trials.insert(successor.cluster());
            trials.iter().fold(String::new(), |text, id| text + &format!("{id:032x}\n"))
        };
        self.found.send_if_modified(|found| found.take_if(|found| found == successor).is_some());
        let data = self.data.clone();
        let written =
            runtime::spawn_blocking(move || data_dir::write_atomically(&data, TRIALS, text.as_bytes())).await;
        if let Err(error) = written.map_err(io::Error::other).flatten() {
            tracing::error!(%error, file = TRIALS, "cannot write to the data directory");
        }
    }
}
