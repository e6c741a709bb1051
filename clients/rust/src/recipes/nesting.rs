//! Tracks which locks enclose the running code, so that the server can detect deadlocks between nested locks.

use coracle_api::SessionId;

use crate::call::ApiCall;

/// The most sessions that a server accepts.
const MAX_SESSIONS: usize = 32;

tokio::task_local! {
    /// A spawned task does not inherit this, which is right because the block need not wait for it.
    static ENCLOSING: EnclosingSessions;
}

/// The sessions of locks that cannot be released before some code has finished, outermost first.
#[derive(Debug, Clone, Default)]
pub(crate) struct EnclosingSessions(Vec<SessionId>);

impl EnclosingSessions {
    /// Returns the sessions of the blocks in which the current task is running.
    pub fn current() -> Self {
        ENCLOSING.try_with(Self::clone).unwrap_or_default()
    }

    pub fn with(mut self, sessions: impl IntoIterator<Item = SessionId>) -> Self {
        for session in sessions {
            self.0.retain(|known| *known != session);
            self.0.push(session);
        }
        self.0.drain(..self.0.len().saturating_sub(MAX_SESSIONS));
        self
    }

    pub fn ids(&self) -> impl Iterator<Item = SessionId> {
        self.0.iter().copied()
    }

    /// Runs a block inside these sessions.
    pub fn scope<F: Future>(self, block: F) -> impl Future<Output = F::Output> {
        ENCLOSING.scope(self, block)
    }

    pub fn apply_to(&self, call: ApiCall) -> ApiCall {
        let ids: Vec<_> = self.ids().map(|id| id.to_string()).collect();
        if ids.is_empty() { call } else { call.header("coracle-within", ids.join(", ")) }
    }
}
