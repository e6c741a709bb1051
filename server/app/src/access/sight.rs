//! Filters results that a request does not name individually: the list of sessions, the event stream, and the queues in
//! metrics.

use std::sync::Arc;

use coracle_recipes::{self as recipes, Described, Recipes};
use coracle_store::access::{Judge, Names, Rights, Use, Verb};
use coracle_store::{Event, Family, Key, Principal, Session, Store, View};

use crate::App;

/// Decides which sessions, objects and events a principal may see.
#[derive(Clone)]
pub struct Sight {
    who: Principal,
    /// `None` if the principal may see everything.
    rights: Option<Arc<Rights>>,
}

impl Sight {
    pub(super) fn new(who: Principal, rights: Option<Arc<Rights>>) -> Self {
        Self { who, rights: rights.filter(|rights| !rights.is_admin()) }
    }

    pub(crate) fn of(store: &Store, who: &Principal) -> Self {
        Self::new(who.clone(), Some(store.policy().rights(who, store.now()).cloned().unwrap_or_default()))
    }

    /// The filter for a port without authentication: it passes everything while authentication is disabled, and nothing
    /// once it is enabled.
    #[must_use]
    pub fn of_strangers(app: &App) -> Self {
        app.node.read(|store| Self::of(store, &Principal::stranger(None)))
    }

    #[must_use]
    pub fn queue(&self, name: &str) -> bool {
        self.reads(|| Some(recipes::rights::object(recipes::queue::FAMILY, name)))
    }

    /// Whether the principal may read the names. `names` is not called if it may see everything.
    pub fn reads(&self, names: impl FnOnce() -> Option<Names>) -> bool {
        self.rights
            .as_ref()
            .is_none_or(|rights| names().is_some_and(|names| rights.allow(&Verb::Read.on(names))))
    }

    #[must_use]
    pub fn session(&self, view: View<'_>, session: &Session) -> bool {
        let judge = |rights| Judge::new(view, &Recipes, &self.who, rights);
        self.rights.as_deref().is_none_or(|rights| judge(rights).uses(session, Use::Look).is_ok())
    }

    #[must_use]
    pub fn object(&self, it: &Described) -> bool {
        self.reads(|| match recipes::family(it.family) {
            Some(family) => Some(recipes::rights::object(family, &it.name)),
            None => Some(Names::One(Key::new(Family::KV, it.name.as_bytes()))),
        })
    }

    #[must_use]
    pub fn event(&self, event: &Event) -> bool {
        if self.rights.is_none() {
            return true;
        }
        match event.key.family() {
            Family::KV => self.reads(|| Some(Names::One(event.key.clone()))),
            Family::SESSION => {
                let record = event.record.as_ref().or(event.previous.as_ref());
                let Some(session) = record.and_then(|it| Session::decode(&it.value).ok()) else {
                    return false;
                };
                let owner = || Some(Names::One(Key::new(Family::SESSION, session.owner.0.as_bytes())));
                session.owner == self.who || self.reads(owner)
            }
            _ => recipes::describe(event).is_some_and(|it| self.object(&it)),
        }
    }
}
