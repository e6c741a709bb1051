//! Filters results that a request does not name individually: the list of sessions, the event stream, and the queues in
//! metrics.

use std::sync::Arc;

use coracle_recipes::{self as recipes, EventDescription, Recipes};
use coracle_store::auth::{Authorizer, NameSet, Rights, SessionAccess, Verb};
use coracle_store::{Event, Key, Principal, ResourceType, Session, Store, View};

use crate::App;

/// Decides which sessions, objects and events a principal may see.
#[derive(Clone)]
pub struct ReadFilter {
    who: Principal,
    /// `None` if the principal may see everything.
    rights: Option<Arc<Rights>>,
}

impl ReadFilter {
    pub(super) fn new(who: Principal, rights: Option<Arc<Rights>>) -> Self {
        Self { who, rights: rights.filter(|rights| !rights.is_admin()) }
    }

    pub(crate) fn of(store: &Store, who: &Principal) -> Self {
        Self::new(who.clone(), Some(store.policy().rights(who, store.now()).cloned().unwrap_or_default()))
    }

    /// The filter for a port without authentication: it passes everything while authentication is disabled, and nothing
    /// once it is enabled.
    #[must_use]
    pub fn for_anonymous(app: &App) -> Self {
        app.node.read(|store| Self::of(store, &Principal::anonymous(None)))
    }

    #[must_use]
    pub fn everything() -> Self {
        Self::new(Principal::anonymous(None), None)
    }

    #[must_use]
    pub fn allows_queue(&self, name: &str) -> bool {
        self.allows_names(|| Some(recipes::auth::object(recipes::queue::RESOURCE_TYPE, name)))
    }

    /// Whether the principal may read the names. `names` is not called if it may see everything.
    pub fn allows_names(&self, names: impl FnOnce() -> Option<NameSet>) -> bool {
        self.rights
            .as_ref()
            .is_none_or(|rights| names().is_some_and(|names| rights.allows(&Verb::Read.on(names))))
    }

    #[must_use]
    pub fn allows_session(&self, view: View<'_>, session: &Session) -> bool {
        let authorizer = |rights| Authorizer::new(view, &Recipes, &self.who, rights);
        self.rights
            .as_deref()
            .is_none_or(|rights| authorizer(rights).check_session(session, SessionAccess::Read).is_ok())
    }

    #[must_use]
    pub fn allows_object(&self, it: &EventDescription) -> bool {
        self.allows_names(|| match recipes::resource_type_by_name(it.family) {
            Some(family) => Some(recipes::auth::object(family, &it.name)),
            None => Some(NameSet::One(Key::new(ResourceType::KV, it.name.as_bytes()))),
        })
    }

    #[must_use]
    pub fn allows_event(&self, event: &Event) -> bool {
        if self.rights.is_none() {
            return true;
        }
        match event.key.resource_type() {
            ResourceType::KV => self.allows_names(|| Some(NameSet::One(event.key.clone()))),
            ResourceType::SESSION => {
                let record = event.record.as_ref().or(event.previous.as_ref());
                let Some(session) = record.and_then(|it| Session::decode(&it.value).ok()) else {
                    return false;
                };
                let owner =
                    || Some(NameSet::One(Key::new(ResourceType::SESSION, session.owner.0.as_bytes())));
                session.owner == self.who || self.allows_names(owner)
            }
            _ => recipes::describe(event).is_some_and(|it| self.allows_object(&it)),
        }
    }
}
