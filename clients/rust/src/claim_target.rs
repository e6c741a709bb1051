//! Identifies the lock, semaphore or election that a claim is for, and builds the paths of its routes.

use coracle_api::SessionId;
use reqwest::Method;

use crate::call::ApiCall;
use crate::escape::escape;

/// A resource type that can be claimed, with the path segments of its routes.
#[derive(Debug)]
pub(crate) struct ClaimRoutes {
    pub name: &'static str,
    pub acquire_verb: &'static str,
    pub release_verb: &'static str,
}

/// The object of a claim, such as one lock.
#[derive(Debug, Clone)]
pub(crate) struct ClaimTarget {
    pub routes: &'static ClaimRoutes,
    pub name: String,
}

impl ClaimTarget {
    pub(crate) fn is_lock(&self) -> bool {
        self.routes.name == "locks"
    }

    pub fn new(family: &'static ClaimRoutes, name: impl Into<String>) -> Self {
        Self { routes: family, name: name.into() }
    }

    /// Returns the path of the operation `verb`, or of the object itself if `verb` is empty.
    pub fn path(&self, verb: &str) -> String {
        let slash = if verb.is_empty() { "" } else { "/" };
        format!("/v1/{}/{}{slash}{verb}", self.routes.name, escape(self.name.as_bytes()))
    }

    /// Returns the call that releases the claim of `session`.
    pub fn release(&self, session: SessionId) -> ApiCall {
        ApiCall::write(Method::POST, self.path(self.routes.release_verb))
            .query("session", session.to_string())
    }
}

impl std::fmt::Display for ClaimTarget {
    /// Formats the object as `type/name`, such as `locks/deploy`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.routes.name, self.name)
    }
}
