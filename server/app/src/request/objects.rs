//! Reads the objects of a recipe, singly or in pages. [`crate::request::read`] first makes the state fresh enough.
//!
//! An object can be large, such as a lock with ten thousand waiters. The state is locked for a bounded number of rows
//! at a time, so that reads do not hold up writes.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_raft::Node;
use coracle_raft::node::PinnedReader;
pub use coracle_raft::runtime::run_blocking_serially as aside;
use coracle_recipes as recipes;
use coracle_store::{Excerpt, HistoryError, Key, Revision, Selection, SessionId, View};
use tokio::time::Instant;

use crate::error::rejection::session_expired;
use crate::{ApiError, App};

/// The maximum number of objects, and the maximum time, per acquisition of the state lock and between yields.
const BATCH_SIZE: usize = 32;
const BATCH_TIME: Duration = Duration::from_micros(250);
/// An object with more keys than this is first copied out of the state, `ROWS` keys at a time.
const LARGE_OBJECT_KEYS: usize = 500;
const ROWS: usize = 1_000;

/// The maximum number of an object's parts, such as waiters, that a listing includes.
const PARTS_IN_LIST: usize = 100;

/// The functions that list and read the named objects of one recipe.
pub struct ObjectReader<T: 'static> {
    /// The recipe's name as [`recipes::selection`] takes it, such as `locks`.
    pub recipe: &'static str,
    /// Lists a limited number of names with a prefix, after a given name.
    pub names: fn(View<'_>, &str, Option<&str>, usize) -> Vec<String>,
    /// Reads one object with a limited number of its parts. `None` if it does not exist.
    pub read: fn(View<'_>, &str, usize) -> Option<T>,
    /// Whether `read` scans all keys of the object. A large object is then read from an [`Excerpt`], so `read` must use
    /// nothing but those keys: no other object, no session and no time.
    pub scans_all_keys: bool,
}

impl<T> ObjectReader<T> {
    fn scanned_recipe(&self) -> Option<&'static str> {
        self.scans_all_keys.then_some(self.recipe)
    }

    /// Reads one object in the form that listings use.
    #[must_use]
    pub fn read_for_list(&self, view: View<'_>, name: &str) -> Option<T> {
        (self.read)(view, name, PARTS_IN_LIST)
    }

    /// What to watch for one object, or for all with an empty name.
    ///
    /// # Errors
    /// There is no such recipe.
    pub fn selection(&self, name: &str) -> Result<Selection, ApiError> {
        let missing = || ApiError::new(ErrorCode::Internal, "the recipe is not registered");
        recipes::selection(self.recipe, name).ok_or_else(missing)
    }

    /// What to watch for all objects whose names start with `prefix`.
    ///
    /// # Errors
    /// There is no such recipe.
    pub fn selection_under(&self, prefix: &str) -> Result<Selection, ApiError> {
        recipes::resource_type_by_name(self.recipe)
            .map_or_else(|| self.selection(""), |it| Ok(recipes::prefix_selection(it, prefix)))
    }

    /// A lister for the object `name`, or else for all objects whose names start with `prefix`. `say` converts each
    /// object.
    pub fn lister<B>(
        &'static self,
        name: Option<String>,
        prefix: String,
        render: fn(&str, T) -> B,
    ) -> ObjectLister<impl ListNames, impl ReadObject<B>> {
        let all = move |view: View<'_>, after: Option<&str>, limit| (self.names)(view, &prefix, after, limit);
        let show =
            move |view: View<'_>, name: &str| self.read_for_list(view, name).map(|it| render(name, it));
        ObjectLister { names: one_or(name, all), read: show, scanned_recipe: self.scanned_recipe() }
    }
}

impl App {
    /// Evaluates a predicate on this node's state.
    pub fn state_matches(&self, it: impl FnOnce(View<'_>) -> bool) -> bool {
        self.node.read(|store| it(store.view()))
    }

    /// Returns a reader for the batches of one listing, at a revision or at the one that is current at its first read.
    #[must_use]
    pub fn pinned_reader(&self, at: Option<Revision>) -> PinnedReader {
        self.node.pinned_reader(at)
    }

    /// Reads what a live session holds from this node's state. Also returns the revision that was read.
    ///
    /// # Errors
    /// The session has ended.
    pub(crate) fn read_in_session<T>(
        &self,
        session: SessionId,
        read: impl FnOnce(View<'_>) -> T,
    ) -> Result<(T, Revision), ApiError> {
        let (found, revision) =
            self.node.read(|store| (store.session(session).map(|_| read(store.view())), store.revision()));
        Ok((found.ok_or_else(|| session_expired(session).at_revision(revision))?, revision))
    }

    /// Reads one object with all its parts.
    ///
    /// # Errors
    /// The revision was compacted before the read finished.
    pub async fn read_object<T: Send + 'static>(
        &self,
        family: &'static ObjectReader<T>,
        name: &str,
    ) -> Result<ObjectAtRevision<Option<T>>, ApiError> {
        read_one(&self.node, family.scanned_recipe(), name, |view, name| {
            (family.read)(view, name, usize::MAX)
        })
        .await
    }
}

/// The functions that list objects from a view of the state.
pub struct ObjectLister<N, S> {
    /// Lists a limited number of names in order, after a given name.
    pub names: N,
    /// Reads one object. `None` leaves it out.
    pub read: S,
    /// The recipe's name, if reading an object scans all its keys.
    pub scanned_recipe: Option<&'static str>,
}

/// A function that lists a limited number of names after a given name.
pub trait ListNames: Fn(View<'_>, Option<&str>, usize) -> Vec<String> + Send + Sync {}
impl<F: Fn(View<'_>, Option<&str>, usize) -> Vec<String> + Send + Sync> ListNames for F {}

/// A function that reads one object by name.
pub trait ReadObject<T>: Fn(View<'_>, &str) -> Option<T> + Send + Sync {}
impl<T, F: Fn(View<'_>, &str) -> Option<T> + Send + Sync> ReadObject<T> for F {}

/// Lists only `name` if it is given, and otherwise uses `all`.
pub fn one_or(name: Option<String>, all: impl ListNames) -> impl ListNames {
    move |view: View<'_>, after: Option<&str>, limit: usize| match &name {
        Some(name) => after.is_none().then(|| name.clone()).into_iter().collect(),
        None => all(view, after, limit),
    }
}

/// Lists only `name`.
pub fn only(name: String) -> impl ListNames {
    one_or(Some(name), |_: View<'_>, _: Option<&str>, _: usize| Vec::new())
}

/// One batch of a listing.
pub struct ObjectBatch<T> {
    pub items: Vec<(String, Option<T>)>,
    /// There are more objects after the last one.
    pub more: bool,
    pub revision: Revision,
    /// The last object is large.
    pub is_large: bool,
}

enum ObjectRead<T> {
    Small(T),
    Large(Excerpt),
}

/// One object of a recipe, as of a revision.
pub struct ObjectAtRevision<T> {
    pub value: T,
    pub revision: Revision,
    /// The object is large, so further processing should run on another thread with [`aside`].
    pub is_large: bool,
}

/// Reads one object with `show`. With a [`scanned_recipe`](ObjectLister::scanned_recipe), a large object is copied out
/// in batches and processed on another thread.
///
/// # Errors
/// The revision was compacted before the read finished.
pub async fn read_one<T: Send + 'static>(
    node: &Node,
    scanned_recipe: Option<&str>,
    name: &str,
    mut show: impl FnMut(View<'_>, &str) -> T + Send + 'static,
) -> Result<ObjectAtRevision<T>, ApiError> {
    let mut reader = node.pinned_reader(None);
    let read_fn = {
        let show = &mut show;
        move |view: View<'_>| {
            (ObjectRead::at(view, scanned_recipe, name, |view| show(view, name)), view.revision())
        }
    };
    let (read_fn, revision) = reader.read(read_fn).await?;

    let (snapshot, is_large) = match read_fn {
        ObjectRead::Small(snapshot) => (snapshot, false),
        ObjectRead::Large(excerpt) => {
            let excerpt = fill_excerpt(&mut reader, excerpt).await?;
            let name = name.to_owned();
            (aside(move || excerpt.read(|view| show(view, &name))).await, true)
        }
    };
    Ok(ObjectAtRevision { value: snapshot, revision, is_large })
}

impl<T> ObjectAtRevision<T> {
    /// Replaces the value, and keeps the revision and size flag.
    pub fn with<U>(self, snapshot: U) -> ObjectAtRevision<U> {
        ObjectAtRevision { value: snapshot, revision: self.revision, is_large: self.is_large }
    }
}

/// Copies all keys of an object into the excerpt, in batches.
async fn fill_excerpt(reader: &mut PinnedReader, mut excerpt: Excerpt) -> Result<Excerpt, HistoryError> {
    while !reader.read(|view| excerpt.copy_batch(view, ROWS)).await? {
        tokio::task::yield_now().await;
    }
    Ok(excerpt)
}

impl<N, S> ObjectLister<N, S> {
    /// Reads a single batch, at a revision or at the current one. See [`Self::read_batch`].
    ///
    /// # Errors
    /// The revision cannot be read.
    pub async fn next_batch<T>(
        &self,
        app: &App,
        at: Option<Revision>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ObjectBatch<T>, HistoryError>
    where
        N: ListNames,
        S: ReadObject<T>,
    {
        self.read_batch(&mut app.node.pinned_reader(at), after, limit).await
    }

    /// Reads the next batch of at most `limit` objects after a name. Use one reader for all batches of a listing.
    ///
    /// # Errors
    /// The revision cannot be read.
    pub async fn read_batch<T>(
        &self,
        reader: &mut PinnedReader,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ObjectBatch<T>, HistoryError>
    where
        N: ListNames,
        S: ReadObject<T>,
    {
        let limit = limit.min(BATCH_SIZE);
        let read_fn = |view: View<'_>| {
            let begun = Instant::now();
            let mut items = Vec::new();
            let mut crowd = None;
            let mut names = (self.names)(view, after, limit + 1).into_iter();
            // Names that are not read are listed again, so a slow listing must not use up the batch's time.
            let time_limit = BATCH_TIME.max(3 * begun.elapsed());

            for name in names.by_ref().take(limit) {
                match ObjectRead::at(view, self.scanned_recipe, &name, |view| (self.read)(view, &name)) {
                    ObjectRead::Small(snapshot) => items.push((name, snapshot)),
                    ObjectRead::Large(excerpt) => crowd = Some((name, excerpt)),
                }
                if crowd.is_some() || begun.elapsed() > time_limit {
                    break;
                }
            }

            let more = names.len() > 0;
            let revision = view.revision();
            let is_large = crowd.is_some();
            (ObjectBatch { items, more, revision, is_large }, crowd)
        };

        let (mut slice, crowd) = reader.read(read_fn).await?;
        if let Some((name, excerpt)) = crowd {
            let snapshot = fill_excerpt(reader, excerpt).await?.read(|view| (self.read)(view, &name));
            slice.items.push((name, snapshot));
        }
        Ok(slice)
    }
}

impl<T> ObjectRead<T> {
    fn at(
        view: View<'_>,
        scanned_recipe: Option<&str>,
        name: &str,
        show: impl FnOnce(View<'_>) -> T,
    ) -> Self {
        let prefix = match scanned_recipe.and_then(|recipe| recipes::selection(recipe, name)) {
            Some(Selection::Prefix(prefix)) => Key::from_bytes(&prefix),
            _ => None,
        };
        match prefix
            .filter(|prefix| view.forward_from_prefix(prefix.clone()).nth(LARGE_OBJECT_KEYS).is_some())
        {
            Some(prefix) => Self::Large(Excerpt::new(view, prefix)),
            None => Self::Small(show(view)),
        }
    }
}
