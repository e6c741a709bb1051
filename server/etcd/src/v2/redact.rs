//! Hides parent directories that the caller may not read.
//!
//! An error or event that would name such a directory names a path that the caller may read instead.

use coracle_app::auth::AuthContext;
use coracle_app::etcd_v2::V2RequestError;
use coracle_recipes::auth;
use coracle_recipes::etcd_v2::{Event, Path, RESOURCE_TYPE, Reason, Rejection};
use coracle_store::auth::{RequiredPermission, Verb};

use crate::auth::EtcdCaller;

pub fn read_permission(path: &Path) -> RequiredPermission {
    Verb::Read.on(auth::object(RESOURCE_TYPE, path.as_str()))
}

/// The caller's auth context and the requested path. Empty for an anonymous caller while authentication is disabled.
pub struct PathRedactor(Option<(AuthContext, Path)>);

impl PathRedactor {
    pub fn new(client: &EtcdCaller, requested: &Path) -> Self {
        Self((!client.auth.is_anonymous()).then(|| (client.auth.clone(), requested.clone())))
    }

    /// If the caller may not read `path`, returns the highest readable ancestor of the requested path, or else that
    /// path.
    fn replacement_for(&self, path: &Path) -> Option<Path> {
        let (auth, requested) = self.0.as_ref()?;
        let read_filter = auth.read_filter();
        let reads = |path: &Path| read_filter.allows_names(|| Some(read_permission(path).names));
        (!reads(path)).then(|| requested.ancestors().find(reads).unwrap_or_else(|| requested.clone()))
    }

    /// Redacts an error. Only a request that `creates` a key learns that a parent is a value instead of a directory.
    pub fn redact_error(&self, error: V2RequestError, creates: bool) -> V2RequestError {
        let V2RequestError::Rejected(Rejection {
            reason: reason @ (Reason::NotFound(path) | Reason::NoDirectory(path)),
            index,
        }) = &error
        else {
            return error;
        };
        let Some(path) = self.replacement_for(path) else { return error };
        let is_in_the_way = creates && matches!(reason, Reason::NoDirectory(_));
        let reason = if is_in_the_way { Reason::NoDirectory(path) } else { Reason::NotFound(path) };
        V2RequestError::Rejected(Rejection { reason, index: *index })
    }

    /// Redacts an event. A watcher of a key also receives the event that removes one of its parent directories.
    pub fn redact_event(&self, event: Event) -> Event {
        match self.replacement_for(&event.path) {
            Some(path) => Event { path, previous: None, ..event },
            None => event,
        }
    }
}
