//! Lists and compares the versions of a key or a prefix, in short reads of the state.
//!
//! Later writes only add newer versions and remove the oldest ones. Reads at different times therefore agree on the
//! state at a revision, or report that it is no longer kept, without using the history.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coracle_store::versions::{Difference, KeyVersion, Scope, VersionPolicy, Versions};
use coracle_store::{Key, Record, Rejection, ResourceType, Revision};

use super::to_error;
use crate::request::scan::MAX_SCANNED;
use crate::resources::kv::cursor_name;
use crate::{ApiError, App};

/// The number of versions that one read of the state examines.
const SLICE: usize = 200;
/// A value adds one to that number for each this many bytes.
const BYTES_PER_VERSION: usize = 8 * 1024;

/// The position of a version in a list: newest first, and by key within one revision.
pub type VersionPosition = (Reverse<Revision>, Key);

/// One page of versions.
pub struct VersionPage {
    pub versions: Vec<KeyVersion>,
    /// The first version after this page.
    pub next: Option<VersionPosition>,
    /// The versioned prefix and its policy.
    pub policy: (Key, VersionPolicy),
    pub revision: Revision,
}

/// One page of the keys that differ between two revisions, in key order.
pub struct DiffPage {
    pub differences: Vec<Difference>,
    /// The key at which the next page starts.
    pub next: Option<Key>,
}

fn read<T>(app: &App, read_fn: impl FnOnce(Versions<'_>) -> Result<T, Rejection>) -> Result<T, ApiError> {
    let (result, revision) = app.node.read(|store| (read_fn(store.versions()), store.revision()));
    result.map_err(|rejection| to_error(&rejection, revision))
}

fn weight(record: Option<&Record>) -> usize {
    1 + record.map_or(0, |record| record.value.len() / BYTES_PER_VERSION)
}

/// Lists up to `limit` versions, from position `start` on. It examines every key of the scope that has versions.
///
/// # Errors
/// The scope is not versioned.
pub async fn list(
    app: &App,
    scope: &Scope,
    start: VersionPosition,
    limit: usize,
) -> Result<VersionPage, ApiError> {
    let revision = app.revision();
    let newest = start.0.0.min(revision);
    let resume = Some((scope.first().clone(), newest));
    let mut search = VersionSearch { scope, start, limit, newest, found: BTreeMap::new(), resume };

    loop {
        let policy = read(app, |versions| {
            let (prefix, policy) = versions.policy_of(scope)?;
            search.examine_slice(versions);
            search.add_unrecorded(versions);
            Ok((prefix.clone(), policy.clone()))
        })?;

        if search.resume.is_none() {
            let mut found = search.found;
            let next =
                (found.len() > limit).then(|| found.pop_last()).flatten().map(|(position, _)| position);
            return Ok(VersionPage { versions: found.into_values().collect(), next, policy, revision });
        }
        tokio::task::yield_now().await;
    }
}

/// The search for one page of versions, which continues across reads of the state.
struct VersionSearch<'a> {
    scope: &'a Scope,
    start: VersionPosition,
    limit: usize,
    /// Later versions are not listed.
    newest: Revision,
    /// The best `limit + 1` versions so far.
    found: BTreeMap<VersionPosition, KeyVersion>,
    /// The key to continue with, and the newest of its versions that has not been examined.
    resume: Option<(Key, Revision)>,
}

impl VersionSearch<'_> {
    /// Examines about [`SLICE`] versions from `resume` on, which is `None` afterwards if no key is left.
    fn examine_slice(&mut self, versions: Versions<'_>) {
        let mut work = 0;
        while let Some((from, upto)) = self.resume.take()
            && let Some(key) = versions.next_key(self.scope, &from)
        {
            for version in versions.up_to(&key, if key == from { upto } else { self.newest }) {
                if work >= SLICE {
                    self.resume = Some((key.clone(), version.revision));
                    return;
                }
                work += weight(version.record.as_ref());

                let position = (Reverse(version.revision), key.clone());
                if self.found.len() > self.limit
                    && self.found.last_key_value().is_some_and(|(last, _)| *last < position)
                {
                    break;
                }
                if position >= self.start
                    && self.found.insert(position, version).is_none()
                    && self.found.len() > self.limit + 1
                {
                    self.found.pop_last();
                }
            }

            self.resume = Some((key.extended(&[&[0]]), self.newest));
            work += 1;
            if work >= SLICE {
                return;
            }
        }
    }

    /// Adds the current value of a single key, if it is not among its recorded versions.
    fn add_unrecorded(&mut self, versions: Versions<'_>) {
        if let Scope::Key(key) = self.scope {
            let current = versions.unrecorded(key).filter(|it| it.revision <= self.newest);
            self.found.extend(current.map(|it| ((Reverse(it.revision), key.clone()), it)));
        }
    }
}

/// Lists up to `limit` keys from `start` on that differ between two revisions. A page can be short or empty, because it
/// examines a bounded number of keys.
///
/// # Errors
/// The scope is not versioned, or its state at one of the revisions is unknown.
pub async fn diff(
    app: &App,
    scope: &Scope,
    [from, to]: [Revision; 2],
    start: Key,
    limit: usize,
) -> Result<DiffPage, ApiError> {
    let mut page = DiffPage { differences: Vec::new(), next: Some(start) };
    let mut examined = 0;
    let is_full = |page: &DiffPage, examined| page.differences.len() >= limit || examined >= MAX_SCANNED;

    while let Some(start) = page.next.clone().filter(|_| !is_full(&page, examined)) {
        read(app, |versions| {
            versions.check_revision(scope, from)?;
            versions.check_revision(scope, to)?;

            page.next = versions.next_key(scope, &start);
            let mut work = 0;
            while work < SLICE
                && !is_full(&page, examined)
                && let Some(key) = page.next.take()
            {
                let old = versions.up_to(&key, from).next();
                work += 1 + 2 * weight(old.as_ref().and_then(|it| it.record.as_ref()));
                page.differences.extend(versions.difference_within(scope, &key, [from, to])?);
                page.next = versions.next_key(scope, &key.extended(&[&[0]]));
                examined += 1;
            }
            Ok(())
        })?;
        tokio::task::yield_now().await;
    }
    Ok(page)
}

/// Finds the key that has this [`cursor_name`]. Returns `None` if the name is shortened and its key has no versions.
pub async fn resolve_cursor_name(app: &App, name: &[u8]) -> Option<Key> {
    let Some(beginning) = crate::resources::kv::shortened_beginning(name) else {
        return Some(Key::new(ResourceType::KV, name));
    };
    let scope = Scope::Prefix(Key::new(ResourceType::KV, beginning));
    let mut from = scope.first().clone();
    loop {
        let key = app.node.read(|store| store.versions().next_key(&scope, &from))?;
        if cursor_name(key.name()) == name {
            return Some(key);
        }
        from = key.extended(&[&[0]]);
        tokio::task::yield_now().await;
    }
}
