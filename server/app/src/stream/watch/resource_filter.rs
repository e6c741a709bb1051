//! Selects events of all resource types, or of one, for the event stream that dashboards and audits use.

use coracle_store::auth::NameSet;
use coracle_store::{Event, ResourceType, Selection, Session, session};

/// The names of the resource types that can be watched.
pub fn resource_types() -> impl Iterator<Item = &'static str> {
    ["kv", "sessions"].iter().chain(coracle_recipes::RECIPE_NAMES).copied()
}

/// Selects objects by resource type and name prefix.
#[derive(Debug, Clone)]
pub struct ResourceFilter {
    /// One of [`resource_types`], or `None` for all.
    pub family: Option<&'static str>,
    pub prefix: String,
}

impl ResourceFilter {
    /// The keys to watch.
    #[must_use]
    pub fn selection(&self) -> Selection {
        match self.family {
            None => Selection::All,
            Some("kv") => Selection::Prefix([&[ResourceType::KV.0], self.prefix.as_bytes()].concat()),
            Some("sessions") => Selection::Prefix(vec![ResourceType::SESSION.0]),
            Some(family) => coracle_recipes::selection(family, "").unwrap_or(Selection::All),
        }
    }

    /// The names that the client needs read permission for. `None` for sessions and for all resource types, whose
    /// events are filtered per principal instead.
    #[must_use]
    pub fn names(&self) -> Option<NameSet> {
        let (family, prefix) = match self.family? {
            "kv" => (ResourceType::KV, &*self.prefix),
            "v2" => (coracle_recipes::etcd_v2::RESOURCE_TYPE, self.prefix.trim_start_matches('/')),
            word => (coracle_recipes::resource_type_by_name(word)?, &*self.prefix),
        };
        Some(coracle_recipes::auth::with_prefix(family, prefix))
    }

    /// Whether an event matches this filter. Events on internal keys never match.
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        let prefix = self.prefix.as_bytes();
        let (family, within) = match event.key.resource_type() {
            ResourceType::KV => ("kv", event.key.name().starts_with(prefix)),
            ResourceType::SESSION => ("sessions", session_matches(event, prefix)),
            _ => match coracle_recipes::describe(event) {
                Some(it) => (it.family, it.name.as_bytes().starts_with(prefix)),
                None => return false,
            },
        };
        within && self.family.is_none_or(|wanted| wanted == family)
    }
}

/// Matches a session by its name as well as by its ID, so that a client can watch the progress that all programs with
/// one name report.
fn session_matches(event: &Event, prefix: &[u8]) -> bool {
    let id = session::id_of(&event.key).is_some_and(|id| id.to_string().as_bytes().starts_with(prefix));
    let record = event.record.as_ref().or(event.previous.as_ref());
    let given = record.and_then(|record| Session::decode(&record.value).ok());
    id || given.is_some_and(|session| session.name.as_bytes().starts_with(prefix))
}
