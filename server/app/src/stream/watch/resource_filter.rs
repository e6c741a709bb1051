//! Selects events by resource type and name, for the event stream, the stream of changed names and the history.

use coracle_recipes::{self as recipes, etcd_v2};
use coracle_store::auth::NameSet;
use coracle_store::{Event, Key, ResourceType, Selection, Session, session};

use crate::App;

/// The names of the resource types that can be watched.
pub fn resource_types() -> impl Iterator<Item = &'static str> {
    ["kv", "sessions"].iter().chain(recipes::RECIPE_NAMES).copied()
}

/// Selects objects by resource type, and by name or name prefix.
#[derive(Debug, Clone)]
pub struct ResourceFilter {
    types: Vec<TypeFilter>,
}

/// The selected objects of one resource type.
#[derive(Debug, Clone)]
struct TypeFilter {
    family: &'static str,
    resource_type: ResourceType,
    prefix: String,
    name: Option<String>,
}

impl App {
    /// Builds a filter for some of the [`resource_types`], or for all if `families` is empty. An object must have the
    /// `prefix`, and also the `name` if one is given.
    #[must_use]
    pub fn resource_filter(&self, families: &[&str], prefix: &str, name: Option<&str>) -> ResourceFilter {
        let of_type = |family| {
            let resource_type = match family {
                "kv" => ResourceType::KV,
                "sessions" => ResourceType::SESSION,
                recipe => recipes::resource_type_by_name(recipe)?,
            };
            let name = name.map(|name| match resource_type {
                ResourceType::KV | etcd_v2::RESOURCE_TYPE => name.to_owned(),
                ResourceType::SESSION => name.to_ascii_lowercase(),
                _ => self.object_name(family, name),
            });
            Some(TypeFilter { family, resource_type, prefix: self.name_prefix(family, prefix), name })
        };
        let wanted = resource_types().filter(|family| families.is_empty() || families.contains(family));
        ResourceFilter { types: wanted.filter_map(of_type).collect() }
    }
}

impl ResourceFilter {
    /// One selection that covers all keys of the selected objects.
    #[must_use]
    pub fn selection(&self) -> Selection {
        if let [only] = &self.types[..] { only.selection() } else { Selection::All }
    }

    /// For each resource type, a selection that covers the keys of its selected objects.
    pub(crate) fn selections(&self) -> Vec<Selection> {
        self.types.iter().map(TypeFilter::selection).collect()
    }

    /// For each resource type, the names that grant access to all of its selected objects.
    pub(crate) fn name_sets(&self) -> impl Iterator<Item = NameSet> {
        self.types.iter().map(TypeFilter::names)
    }

    /// The names that the client needs read permission for, if it asks for particular names of one resource type.
    /// Otherwise `None`: it then gets the events that it may read.
    #[must_use]
    pub fn required_names(&self) -> Option<NameSet> {
        let [only] = &self.types[..] else { return None };
        let is_particular = only.name.is_some() || !only.prefix.is_empty();
        (is_particular && only.resource_type != ResourceType::SESSION).then(|| only.names())
    }

    pub(crate) fn includes(&self, resource_type: ResourceType) -> bool {
        self.of_type(resource_type).is_some()
    }

    /// Whether the object with this name is selected. Use [`Self::matches`] for sessions.
    pub(crate) fn matches_name(&self, resource_type: ResourceType, name: &[u8]) -> bool {
        self.of_type(resource_type).is_some_and(|it| it.matches(name))
    }

    /// Whether an event matches this filter. Events on internal keys never match.
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        let Some(filter) = self.of_type(event.key.resource_type()) else { return false };
        match filter.resource_type {
            ResourceType::KV => filter.matches(event.key.name()),
            ResourceType::SESSION => filter.matches_session(event),
            _ => recipes::describe(event).is_some_and(|it| filter.matches(it.name.as_bytes())),
        }
    }

    fn of_type(&self, resource_type: ResourceType) -> Option<&TypeFilter> {
        self.types.iter().find(|it| it.resource_type == resource_type)
    }
}

impl TypeFilter {
    fn selection(&self) -> Selection {
        let whole_type = || Selection::Prefix(vec![self.resource_type.0]);
        match (self.resource_type, &self.name) {
            (ResourceType::KV, Some(name)) => Selection::Key(Key::new(ResourceType::KV, name.as_bytes())),
            (ResourceType::KV, None) => {
                Selection::Prefix([&[ResourceType::KV.0], self.prefix.as_bytes()].concat())
            }
            (ResourceType::SESSION, Some(name)) if let Ok(id) = name.parse() => {
                Selection::Key(session::key(id))
            }
            // Neither a session's name nor the path of an etcd v2 event is part of its key.
            (ResourceType::SESSION | etcd_v2::RESOURCE_TYPE, _) => whole_type(),
            (_, Some(name)) => recipes::selection(self.family, name).unwrap_or_else(whole_type),
            (resource_type, None) => recipes::prefix_selection(resource_type, &self.prefix),
        }
    }

    fn names(&self) -> NameSet {
        match (self.resource_type, &self.name) {
            // Rules for sessions name their owners, and not their IDs.
            (ResourceType::SESSION, _) => NameSet::all(ResourceType::SESSION),
            (resource_type, Some(name)) => recipes::auth::object(resource_type, name),
            (etcd_v2::RESOURCE_TYPE, None) => {
                recipes::auth::with_prefix(etcd_v2::RESOURCE_TYPE, self.prefix.trim_start_matches('/'))
            }
            (resource_type, None) => recipes::auth::with_prefix(resource_type, &self.prefix),
        }
    }

    fn matches(&self, name: &[u8]) -> bool {
        name.starts_with(self.prefix.as_bytes()) && self.name.as_ref().is_none_or(|it| it.as_bytes() == name)
    }

    /// The prefix matches a session by its name as well as by its ID, so that a client can watch the progress that all
    /// programs with one name report.
    fn matches_session(&self, event: &Event) -> bool {
        let Some(id) = session::id_of(&event.key).map(|id| id.to_string()) else { return false };
        let name_has_prefix = || {
            let record = event.record.as_ref().or(event.previous.as_ref());
            let session = record.and_then(|record| Session::decode(&record.value).ok());
            session.is_some_and(|session| session.name.starts_with(&self.prefix))
        };
        self.name.as_ref().is_none_or(|name| *name == id)
            && (id.starts_with(&self.prefix) || name_has_prefix())
    }
}
