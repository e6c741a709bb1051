//! ⑦ Directories above what a caller may read. Refusals and events that would name them name its own instead.

use coracle_app::access::Pass;
use coracle_app::v2::No;
use coracle_recipes::rights;
use coracle_recipes::v2::{Event, FAMILY, Path, Reason, Refusal};
use coracle_store::access::{Need, Verb};

use crate::gate::Guest;

pub fn reading(path: &Path) -> Need {
    Verb::Read.on(rights::object(FAMILY, path.as_str()))
}

/// A pass, and the path that it has asked for. A stranger in an open cluster has none.
pub struct Veil(Option<(Pass, Path)>);

impl Veil {
    pub fn of(guest: &Guest, asked: &Path) -> Self {
        Self((!guest.pass.is_stranger()).then(|| (guest.pass.clone(), asked.clone())))
    }

    /// The highest path on the way to the asked one that may be read, if this one may not.
    fn instead_of(&self, path: &Path) -> Option<Path> {
        let (pass, asked) = self.0.as_ref()?;
        let sight = pass.sight();
        let reads = |path: &Path| sight.reads(|| Some(reading(path).names));
        (!reads(path)).then(|| asked.above().find(reads).unwrap_or_else(|| asked.clone()))
    }

    /// Only who `creates` a key has to be told that a value is in its way.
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

    /// Who waits for a key is told when a directory above it goes.
    pub fn event(&self, event: Event) -> Event {
        match self.instead_of(&event.path) {
            Some(path) => Event { path, previous: None, ..event },
            None => event,
        }
    }
}
