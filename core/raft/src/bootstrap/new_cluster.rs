//! Bootstraps a new cluster, after checking that no existing cluster expects a member at this node's address.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::errors::InitializeError;

use crate::errors::StartError;
use crate::options::Options;
use crate::state::inner::NodeInner;
use crate::storage::data_dir;
use crate::storage::identity::NodeIdentity;
use crate::types::{Member, NodeId};

/// How long a node listens for members of an existing cluster before it bootstraps alone. They dial twice a second.
const LISTEN_BEFORE_BOOTSTRAP: Duration = Duration::from_millis(700);
/// The same wait after a failed start. Members that this node rejected back off for two seconds, and may then dial
/// only once a second.
const LISTEN_AFTER_FAILED_START: Duration = Duration::from_millis(3500);
/// How long the start of a restored node waits for the first leader to begin the epoch.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(3);

impl NodeInner {
    /// The last step of a start. It does something only in a cluster that is new, restored or recovered.
    pub async fn bootstrap(&self, identity: NodeIdentity) -> Result<(), StartError> {
        if identity.is_initial_member && !self.raft.is_initialized().await.unwrap_or(true) {
            self.initialize_cluster(identity.members).await?;
        }
        self.wait_for_epoch().await;
        Ok(())
    }

    /// Writes fail until a restored cluster has begun its epoch. That is usually soon, so early clients are made to
    /// wait.
    async fn wait_for_epoch(&self) {
        let deadline = tokio::time::Instant::now() + self.timing.scale(EPOCH_TIMEOUT);
        while self.shared.is_epoch_pending()
            && self.check_running().is_ok()
            && self.wait_for_leader(deadline).await.is_ok()
        {}
    }

    /// Fails if an existing cluster dials this address. Without this check, the first node of a cluster that restarts
    /// with an empty disk would bootstrap a second cluster at its old address. The other members dial it within
    /// moments.
    pub async fn check_no_cluster_expects_this_address(
        &self,
        identity: &NodeIdentity,
        options: &Options,
        has_tried: bool,
    ) -> Result<(), StartError> {
        let is_alone = identity.is_initial_member && identity.members.len() == 1;
        let is_hidden = options.peer_listen.ip().is_loopback();
        if !is_alone || is_hidden || self.raft.is_initialized().await.unwrap_or(true) {
            return Ok(());
        }

        let wait = if has_tried { LISTEN_AFTER_FAILED_START } else { LISTEN_BEFORE_BOOTSTRAP };
        tokio::time::sleep(self.timing.with_round_trips(wait, 4)).await;
        let Some((member, from)) = self.peer_tracker.last_foreign_dial() else { return Ok(()) };

        let _ = self.raft.shutdown().await;
        data_dir::remove_node_files(&options.data);
        let Some(member) = member else {
            return Err(StartError::Refused(format!(
                "cannot bootstrap a new cluster: {from} belongs to an existing cluster with another peer secret, and expects a member at this address. If this machine was that member and has lost its data, copy the peer secret from another member, and see docs/operations/disaster-recovery.md. Otherwise choose another --peer-listen."
            )));
        };
        Err(StartError::Refused(format!(
            "cannot bootstrap a new cluster: {from} belongs to an existing cluster that expects its member {member} at this address. If this machine was that member and has lost its data, run `coracle cluster replace {member}` on that cluster, and start this node with --join http://{from}:7070. Otherwise choose another --peer-listen."
        )))
    }

    async fn initialize_cluster(&self, initial_members: Vec<(NodeId, Member)>) -> Result<(), StartError> {
        match self.raft.initialize(initial_members.into_iter().collect::<BTreeMap<_, _>>()).await {
            Ok(()) => Ok(()),
            // Another initial member of the same cluster was faster, and its vote or its log arrived first.
            Err(error) if matches!(error.api_error(), Some(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(StartError::Refused(format!("cannot bootstrap the cluster: {error}"))),
        }
    }
}
