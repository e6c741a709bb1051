//! Claims a free lock or permit in one request, with a private session that the server ends together with the claim.

use std::time::Duration;

use coracle_api::{SessionId, Span};

use super::{Acquire, GrantResponse};
use crate::cleanup::{
    CleanupTask, IfUnanswered, LINGER, RetryLimit, send_or_undo, wait_for_pending_cleanups,
};
use crate::keepalive::close_call;
use crate::recipes::claim_handle::ClaimHandle;
use crate::transport::ApiResponse;
use crate::{ClaimGuard, Error, Session};

const DEFAULT_TTL: Duration = Duration::from_secs(15);

/// The fields of a grant that describe its session.
#[derive(serde::Deserialize)]
struct PrivateSession {
    session: SessionId,
    valid_for: Span,
}

impl Acquire {
    /// A private session has no name, and a candidate usually has to wait.
    pub(super) fn tries_first(&self) -> bool {
        self.session.is_none() && self.session_name.is_none() && self.claim.routes.name != "elections"
    }

    pub(super) async fn try_once(&self) -> Result<ClaimGuard, Error> {
        let ttl = self.ttl.unwrap_or(DEFAULT_TTL);
        let owner = self.owner.clone().unwrap_or_else(|| crate::default_session_name(""));
        let call =
            self.with_options(self.write_call().query("ttl", Span::from(ttl).to_string()), Some(&owner));

        wait_for_pending_cleanups(&self.client, &call.path).await;
        wait_for_pending_cleanups(&self.client, &self.claim.path(self.claim.routes.release_verb)).await;
        let client = self.client.clone();
        let undo = move |response: &ApiResponse| {
            let PrivateSession { session, .. } = response.json().ok()?;
            Some(CleanupTask::new(&client, close_call(session), RetryLimit::For(ttl)))
        };
        let response = send_or_undo(&self.client, call, LINGER, IfUnanswered::Recover, undo).await?;

        let PrivateSession { session: id, valid_for } = response.json()?;
        let granted = GrantResponse::read(&response)?;
        let session =
            Session::start_private(self.client.clone(), id, ttl, valid_for.as_duration(), response.sent);
        let handle = ClaimHandle::unnamed(&self.client, self.claim.release(id), RetryLimit::For(ttl));
        Ok(self.guard(handle, &granted, session, true))
    }
}
