//! Identifies one claim from before its first request until it is released.
//!
//! Every request for a claim carries the claim's name, and so does the call that ends it. That call therefore affects
//! no other claim of the session. It is correct at any time: while waiting, after the grant, or before the first
//! request has arrived.

use coracle_api::Effect;
use futures::future::join_all;

use crate::call::ApiCall;
use crate::cleanup::{CleanupTask, RetryLimit, wait_for_pending_cleanups};
use crate::transport::ApiResponse;
use crate::{Coracle, Error};

const HEADER: &str = "coracle-claim";

/// The unique name of a claim, or none if the claim cannot have one.
#[derive(Debug, Clone)]
pub(crate) struct ClaimName(Option<String>);

impl ClaimName {
    pub const NONE: Self = Self(None);

    pub fn generate(client: &Coracle) -> Self {
        // A printed curl command may be run repeatedly, but a name is valid for only one claim.
        Self((!client.transport.show_only).then(|| uuid::Uuid::new_v4().simple().to_string()))
    }

    /// Sets this claim name on `call`, replacing any other.
    pub fn apply_to(&self, mut call: ApiCall) -> ApiCall {
        call.headers.retain(|(header, _)| header != HEADER);
        match &self.0 {
            Some(name) => call.header(HEADER, name),
            None => call,
        }
    }
}

/// A claim that is requested, waiting or granted. Dropping the handle ends the claim.
#[derive(Debug)]
pub(crate) struct ClaimHandle {
    client: Coracle,
    name: ClaimName,
    /// The tasks that end the claim, one for each claimed object.
    releases: Vec<CleanupTask>,
    /// Whether any request for the claim has succeeded.
    is_accepted: bool,
}

impl ClaimHandle {
    /// Creates a handle for a claim that the calls in `releases` end.
    pub async fn new(
        client: &Coracle,
        name: ClaimName,
        releases: Vec<ApiCall>,
        retry_limit: RetryLimit,
    ) -> Self {
        join_all(releases.iter().map(|call| wait_for_pending_cleanups(client, &call.path))).await;
        let releases = releases
            .into_iter()
            .map(|call| CleanupTask::new(client, name.apply_to(call), retry_limit.clone()))
            .collect();
        Self { client: client.clone(), name, releases, is_accepted: false }
    }

    /// Creates the handle of a granted claim that has no name.
    pub fn unnamed(client: &Coracle, release: ApiCall, retry_limit: RetryLimit) -> Self {
        let releases = vec![CleanupTask::new(client, release, retry_limit)];
        Self { client: client.clone(), name: ClaimName::NONE, releases, is_accepted: true }
    }

    pub fn client(&self) -> &Coracle {
        &self.client
    }

    /// Sends a request with the claim's name.
    pub async fn send(&mut self, call: ApiCall) -> Result<ApiResponse, Error> {
        let response = self.client.send(self.name.apply_to(call)).await?;
        self.is_accepted = true;
        Ok(response)
    }

    /// Replaces the path of the release call for a single-object claim, once its token or generation is known.
    pub fn set_release_call(&mut self, call: &ApiCall) {
        for ending in &mut self.releases {
            ending.update_call(|known| ApiCall { path: call.path.clone(), ..known });
        }
    }

    /// Ends the claim now.
    pub async fn end(self) -> Result<(), Error> {
        join_all(self.releases.into_iter().map(CleanupTask::run)).await.into_iter().collect()
    }

    /// Cleans up whatever a failed claim may have left in the cluster.
    pub async fn withdraw(self, error: &Error) {
        if !self.is_accepted && error.effect() == Effect::None {
            self.cancel_cleanup();
        } else if error.is_inconclusive() {
            // The caller has already waited for the full deadline, so clean up in the background.
            drop(self);
        } else {
            let _ = self.end().await;
        }
    }

    /// Cancels the cleanup, because the claim has ended or will be ended in another way.
    pub fn cancel_cleanup(self) {
        self.releases.into_iter().for_each(CleanupTask::cancel);
    }
}
