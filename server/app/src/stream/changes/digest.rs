//! Reduces any number of events to a bounded list of the names that they changed.
//!
//! Internal keys count too, although they have no event of their own: acknowledging a topic's message, for example,
//! changes only such keys, but changes the lag that a client reads.

use std::collections::{BTreeMap, BTreeSet};

use coracle_recipes::{self as recipes, etcd_v2};
use coracle_store::{Cause, Event, ResourceType, SessionId, Store, session};

use super::{BATCH, ChangesRequest};
use crate::App;
use crate::auth::ReadFilter;
use crate::stream::watch::ResourceFilter;

/// The maximum number of names listed per resource type, unless the request selects more sessions.
const MAX_NAMES: usize = 100;
/// A longer key, which only etcd's API can write, is not listed.
const MAX_NAME_BYTES: usize = 1024;

/// The changed objects that a client has selected and may read.
#[derive(Default)]
pub(super) struct Digest {
    /// `None` stands for names that are not listed.
    names: BTreeMap<ResourceType, Option<BTreeSet<String>>>,
    /// Sessions whose holds, waits, messages or keys changed, and that are not in `names` yet.
    affected_sessions: BTreeSet<SessionId>,
}

impl Digest {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub fn into_names(self) -> Vec<(&'static str, Option<Vec<String>>)> {
        let of_type =
            |(it, names): (_, Option<_>)| (recipes::resource_type_name(it), names.map(Vec::from_iter));
        self.names.into_iter().map(of_type).collect()
    }

    pub fn add(&mut self, event: &Event, request: &ChangesRequest, permissions: &ReadFilter) {
        let filter = &request.filter;
        let resource_type = event.key.resource_type();
        let sessions =
            [&event.previous, &event.record].map(|record| record.as_ref().and_then(|it| it.session()));
        if let Some(selected) = &request.sessions
            && !sessions
                .into_iter()
                .chain([session::id_of(&event.key)])
                .flatten()
                .any(|id| selected.contains(&id))
        {
            return;
        }

        let affects_sessions = sessions != [None, None] && self.wants(filter, ResourceType::SESSION);
        let is_wanted = self.wants(filter, resource_type);
        if !is_wanted && !affects_sessions {
            return;
        }

        let name = match resource_type {
            ResourceType::KV => std::str::from_utf8(event.key.name())
                .ok()
                .filter(|key| key.len() <= MAX_NAME_BYTES)
                .map(str::to_owned),
            ResourceType::SESSION => session::id_of(&event.key).map(|id| id.to_string()),
            etcd_v2::RESOURCE_TYPE => recipes::describe(event).map(|it| it.name),
            _ => recipes::object_name(&event.key),
        };

        let (is_selected, is_readable) = match (resource_type, &name) {
            (ResourceType::KV | ResourceType::SESSION, _) => {
                (filter.matches(event), permissions.allows_event(event))
            }
            (_, Some(name)) => (
                filter.matches_name(resource_type, name.as_bytes()),
                permissions.allows_names(|| Some(recipes::auth::object(resource_type, name))),
            ),
            (_, None) => return,
        };

        if is_readable && affects_sessions {
            self.affected_sessions.extend(sessions.into_iter().flatten());
        }
        if is_readable && is_wanted && is_selected {
            let selected = request.sessions.as_ref().map_or(0, BTreeSet::len);
            self.insert(resource_type, name, MAX_NAMES.max(selected));
        }
    }

    /// Adds the live sessions that the events so far have affected. A session that has ended has an event of its own.
    pub async fn add_affected_sessions(
        &mut self,
        app: &App,
        request: &ChangesRequest,
        permissions: &ReadFilter,
    ) {
        let ids = Vec::from_iter(std::mem::take(&mut self.affected_sessions));
        for ids in ids.chunks(BATCH) {
            let as_event = |store: &Store, id: &SessionId| {
                let key = session::key(*id);
                let record = Some(store.get(&key)?.clone());
                Some(Event { key, record, previous: None, cause: Cause::Command })
            };
            let events: Vec<_> =
                app.node.read(|store| ids.iter().filter_map(|id| as_event(store, id)).collect());

            for event in &events {
                self.add(event, request, permissions);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Whether another change of this resource type could add to the digest.
    fn wants(&self, filter: &ResourceFilter, resource_type: ResourceType) -> bool {
        filter.includes(resource_type) && self.names.get(&resource_type).is_none_or(Option::is_some)
    }

    /// Adds a name. `None` is a name that cannot be listed.
    fn insert(&mut self, resource_type: ResourceType, name: Option<String>, max_names: usize) {
        let listed = self.names.entry(resource_type).or_insert_with(|| Some(BTreeSet::new()));
        *listed = listed.take().zip(name).and_then(|(mut names, name)| {
            names.insert(name);
            (names.len() <= max_names).then_some(names)
        });
    }
}
