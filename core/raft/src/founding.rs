//! The founding of a cluster, and what keeps a node from founding one.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::errors::InitializeError;

use crate::identity::Identity;
use crate::inner::Inner;
use crate::node::{Options, StartError};
use crate::opening;
use crate::types::{Member, NodeId};

/// How long the founder of a cluster of one listens for members of another one that miss it. They dial twice a second.
const MISSED: Duration = Duration::from_millis(700);
/// The same after a start that came to nothing. Members that were refused by it pause for two seconds, and then may ask only
/// once a second.
const MISSED_AGAIN: Duration = Duration::from_millis(3500);
/// How long the start of a restored node waits for the first leader to begin the epoch.
const EPOCH: Duration = Duration::from_secs(3);

impl Inner {
    /// The last step of a start. It does something only in a cluster that is new, restored or recovered.
    pub async fn bootstrap(&self, identity: Identity) -> Result<(), StartError> {
        if identity.founder && !self.raft.is_initialized().await.unwrap_or(true) {
            self.found(identity.members).await?;
        }
        self.wait_for_epoch().await;
        Ok(())
    }

    /// Writes fail until a restored cluster has begun its epoch. Usually that is soon, and early clients had better wait.
    async fn wait_for_epoch(&self) {
        let deadline = tokio::time::Instant::now() + self.timing.scale(EPOCH);
        while self.shared.is_epoch_pending()
            && self.check_running().is_ok()
            && self.pause(deadline).await.is_ok()
        {}
    }

    /// The first machine of a cluster that comes back with an empty disk would found another one at its old address. Members
    /// that miss it look for it here within moments.
    pub async fn check_that_nobody_misses_it(
        &self,
        identity: &Identity,
        options: &Options,
        has_tried: bool,
    ) -> Result<(), StartError> {
        let is_alone = identity.founder && identity.members.len() == 1;
        let is_hidden = options.peer_listen.ip().is_loopback();
        if !is_alone || is_hidden || self.raft.is_initialized().await.unwrap_or(true) {
            return Ok(());
        }
        let wait = if has_tried { MISSED_AGAIN } else { MISSED };
        tokio::time::sleep(self.timing.with_round_trips(wait, 4)).await;
        let Some((member, from)) = self.peers_seen.sought_as() else { return Ok(()) };
        let _ = self.raft.shutdown().await;
        opening::forget(&options.data);
        Err(StartError::Refused(format!(
            "{from} belongs to a cluster that looks for its member {member} here, so no new one is founded. If this machine was that member and has lost its data: `coracle cluster replace {member}` there, and start this one with --join http://{from}:7070. If not: choose another --peer-listen."
        )))
    }

    async fn found(&self, founders: Vec<(NodeId, Member)>) -> Result<(), StartError> {
        match self.raft.initialize(founders.into_iter().collect::<BTreeMap<_, _>>()).await {
            Ok(()) => Ok(()),
            // Another founder was faster, and its vote or its log got here first: the same cluster.
            Err(error) if matches!(error.api_error(), Some(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(StartError::Refused(format!("cannot found the cluster: {error}"))),
        }
    }
}
