//! Cluster administration: status, health, membership, settings, backups and compaction.

pub(crate) mod dismissal;
pub(crate) mod snapshot;
pub(crate) mod summary;

use coracle_api::{
    ClusterInfo, Deleted, HistoryCompacted, Member, MemberAdd, MemberAdded, ResultPage, SettingsInfo,
    SettingsUpdate, StateHash, Summary,
};
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;
use crate::{Coracle, Dismissal, Error, Snapshot, SummaryWatch};

/// The cluster administration API. All methods can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct ClusterApi {
    pub(crate) client: Coracle,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl ClusterApi {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Returns the cluster's status as seen by the responding node.
    #[doc(alias = "status")]
    pub async fn info(&self) -> Result<ClusterInfo, Error> {
        self.client.request_json(ApiCall::get("/v1/cluster")).await
    }

    /// Returns how many voters may fail, and what needs attention. It also works without a leader.
    pub async fn summary(&self) -> Result<Summary, Error> {
        self.client.request_json(ApiCall::get("/v1/summary")).await
    }

    /// Streams a [summary](Self::summary) at once, and then about every two seconds.
    #[must_use]
    pub fn watch_summary(&self) -> SummaryWatch {
        SummaryWatch::open(self.client.clone())
    }

    /// Dismisses problems about lost messages or expired services, and returns their number.
    pub async fn dismiss(&self, dismissal: &Dismissal) -> Result<Deleted, Error> {
        self.client.request_json(dismissal.to_call()).await
    }

    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.client.request_json::<ResultPage<Member>>(ApiCall::get("/v1/members")).await?.items)
    }

    pub async fn member(&self, id: &str) -> Result<Member, Error> {
        self.client.request_json(ApiCall::get(member_path(id))).await
    }

    /// Adds a node as a learner.
    pub async fn add(&self, member: &MemberAdd) -> Result<MemberAdded, Error> {
        self.client.request_json(ApiCall::write(Method::POST, "/v1/members").json(member)?).await
    }

    /// Removes a member. Its ID is never reused.
    pub async fn remove(&self, id: &str) -> Result<(), Error> {
        self.client.send(ApiCall::write(Method::DELETE, member_path(id))).await.map(drop)
    }

    /// Promotes a learner to voter.
    pub async fn promote(&self, id: &str) -> Result<(), Error> {
        self.client.send(ApiCall::write(Method::POST, member_path(id) + "/promote")).await.map(drop)
    }

    /// Transfers the Raft leadership to a voter.
    pub async fn transfer(&self, id: &str) -> Result<(), Error> {
        self.client.send(ApiCall::write(Method::POST, member_path(id) + "/transfer")).await.map(drop)
    }

    /// Updates the settings that are set in `change`, and returns all active settings.
    #[doc(alias = "configure")]
    pub async fn amend_config(&self, change: &SettingsUpdate) -> Result<SettingsInfo, Error> {
        self.client.request_json(ApiCall::write(Method::POST, "/v1/settings").json(change)?).await
    }

    /// Returns the hash of the responding node's state. All nodes have the same hash at the same revision.
    pub async fn hash(&self) -> Result<StateHash, Error> {
        self.client.request_json(ApiCall::get("/v1/maintenance/hash")).await
    }

    /// Downloads a backup of the whole state at one revision, including every write acknowledged before the call. If
    /// the cluster has no leader, use a [stale](crate::Builder::stale) client.
    #[doc(alias = "backup")]
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        Snapshot::open(&self.client).await
    }

    /// Discards the history up to `revision`.
    pub async fn compact(&self, revision: u64) -> Result<HistoryCompacted, Error> {
        self.request_compaction("revision", revision).await
    }

    /// Discards all history except the last `keep` revisions.
    pub async fn compact_to(&self, keep: u64) -> Result<HistoryCompacted, Error> {
        self.request_compaction("keep", keep).await
    }

    async fn request_compaction(&self, how: &str, number: u64) -> Result<HistoryCompacted, Error> {
        let call = ApiCall::write(Method::POST, "/v1/maintenance/compact").query(how, number.to_string());
        self.client.request_json(call).await
    }
}

fn member_path(id: &str) -> String {
    format!("/v1/members/{}", escape(id.as_bytes()))
}
