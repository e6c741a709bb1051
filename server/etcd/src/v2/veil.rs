//! Hides parent directories that the caller may not read.
//!
//! An error or event that would name such a directory names a path that the caller may read instead.

use coracle_app::access::Pass;
use coracle_app::v2::No;
use coracle_recipes::rights;
use coracle_recipes::v2::{Event, FAMILY, Path, Reason, Refusal};
use coracle_store::access::{Need, Verb};

use crate::gate::Guest;

pub fn reading(path: &Path) -> Need {
    Verb::Read.on(rights::object(FAMILY, path.as_str()))
}

/// The caller's auth context and the requested path. Empty for an anonymous caller while authentication is disabled.
pub struct Veil(Option<(Pass, Path)>);

impl Veil {
    pub fn of(guest: &Guest, asked: &Path) -> Self {
        Self((!guest.pass.is_stranger()).then(|| (guest.pass.clone(), asked.clone())))
    }

    /// If the caller may not read `path`, returns the highest readable ancestor of the requested path, or else that
    /// path.
    fn instead_of(&self, path: &Path) -> Option<Path> {
        let (pass, asked) = self.0.as_ref()?;
        let sight = pass.sight();
        let reads = |path: &Path| sight.reads(|| Some(reading(path).names));
        (!reads(path)).then(|| asked.above().find(reads).unwrap_or_else(|| asked.clone()))
    }

    /// Redacts an error. Only a request that `creates` a key learns that a parent is a value instead of a directory.
    pub fn refusal(&self, no: No, creates: bool) -> No {
        let No::Refused(Refusal {
            reason: reason @ (Reason::NotFound(path) | Reason::NoDirectory(path)),
            index,
        }) = &no
        else {
            return no;
        };
        let Some(path) = self.instead_of(path) else { return no };
        let is_in_the_way = creates && matches!(reason, Reason::NoDirectory(_));
        let reason = if is_in_the_way { Reason::NoDirectory(path) } else { Reason::NotFound(path) };
        No::Refused(Refusal { reason, index: *index })
    }

    /// Redacts an event. A watcher of a key also receives the event that removes one of its parent directories.
    pub fn event(&self, event: Event) -> Event {
        match self.instead_of(&event.path) {
            Some(path) => Event { path, previous: None, ..event },
            None => event,
        }
    }
}
