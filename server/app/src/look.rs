//! Reading the objects of a recipe: one, or all in pages. How fresh the state is that they are read from: [`crate::read`].
//!
//! An object may have a great deal, such as a lock with ten thousand waiters. The state is locked for a bounded number of
//! rows at a time, so that nobody who writes has to wait for a reader.

use std::time::Duration;

use coracle_api::Code;
use coracle_raft::Node;
pub use coracle_raft::world::aside_in_turn as aside;
use coracle_recipes as recipes;
use coracle_store::{Excerpt, HistoryError, Key, Revision, Selection, Store, View};
use tokio::time::Instant;

use crate::{App, Fault};

/// Objects shown under one hold of the state's lock, and before others of this thread have their turn: so many, or fewer if
/// they take longer.
const SLICE: usize = 32;
const SLICE_TIME: Duration = Duration::from_micros(250);
/// An object with more keys is taken out of the state first, so many at a time.
const CROWD: usize = 500;
const ROWS: usize = 1_000;

/// Of what an object has many of, so many are read where objects are listed.
const IN_LIST: usize = 100;

/// The objects of a recipe that have a name and one form each.
pub struct Family<T: 'static> {
    /// As in [`recipes::selection`]: `locks`
    pub recipe: &'static str,
    /// Names that start with a prefix, behind a name, at most so many.
    pub names: fn(View<'_>, &str, Option<&str>, usize) -> Vec<String>,
    /// One of them, with so many of what it has many of; `None` if there is nothing by that name.
    pub read: fn(View<'_>, &str, usize) -> Option<T>,
    /// That goes over all that it has.
    pub is_whole: bool,
}

impl<T> Family<T> {
    /// One of them as it is listed.
    #[must_use]
    pub fn in_list(&self, view: View<'_>, name: &str) -> Option<T> {
        (self.read)(view, name, IN_LIST)
    }

    /// What to watch for one object, or for all with an empty name.
    ///
    /// # Errors
    /// There is no such recipe.
    pub fn selection(&self, name: &str) -> Result<Selection, Fault> {
        let missing = || Fault::new(Code::Internal, "the recipe is not in the list");
        recipes::selection(self.recipe, name).ok_or_else(missing)
    }

    /// What to watch for those whose names start with `prefix`.
    ///
    /// # Errors
    /// There is no such recipe.
    pub fn selection_under(&self, prefix: &str) -> Result<Selection, Fault> {
        recipes::family(self.recipe)
            .map_or_else(|| self.selection(""), |it| Ok(recipes::selection_under(it, prefix)))
    }

    /// One of them, or all whose names start with `prefix`, as they are listed and in the words of `say`.
    pub fn many<B>(
        &'static self,
        name: Option<String>,
        prefix: String,
        say: fn(&str, T) -> B,
    ) -> Many<impl Names, impl Show<B>> {
        let all = move |view: View<'_>, after: Option<&str>, limit| (self.names)(view, &prefix, after, limit);
        let show = move |view: View<'_>, name: &str| self.in_list(view, name).map(|it| say(name, it));
        Many { names: one_or(name, all), show, whole: self.is_whole.then_some(self.recipe) }
    }
}

impl App {
    /// Whether something is so in the state of this node.
    pub fn finds(&self, it: impl FnOnce(View<'_>) -> bool) -> bool {
        self.node.read(|store| it(store.view()))
    }

    /// One object with all that it has.
    ///
    /// # Errors
    /// It took so long that its revision is compacted.
    pub async fn one<T: Send + 'static>(
        &self,
        family: &'static Family<T>,
        name: &str,
    ) -> Result<One<Option<T>>, Fault> {
        one(&self.node, family.recipe, name, |view, name| (family.read)(view, name, usize::MAX)).await
    }
}

/// How the objects of a family are read, all as of the view.
pub struct Many<N, S> {
    /// Names behind a name in order, at most so many.
    pub names: N,
    /// One object; `None` if there is nothing to show of it.
    pub show: S,
    /// The recipe, if what is shown of an object goes over all that it has.
    pub whole: Option<&'static str>,
}

/// Names behind a name.
pub trait Names: Fn(View<'_>, Option<&str>, usize) -> Vec<String> + Send + Sync {}
impl<F: Fn(View<'_>, Option<&str>, usize) -> Vec<String> + Send + Sync> Names for F {}

/// One object.
pub trait Show<T>: Fn(View<'_>, &str) -> Option<T> + Send + Sync {}
impl<T, F: Fn(View<'_>, &str) -> Option<T> + Send + Sync> Show<T> for F {}

/// The one that was asked for, or `all` if none was.
pub fn one_or(name: Option<String>, all: impl Names) -> impl Names {
    move |view: View<'_>, after: Option<&str>, limit: usize| match &name {
        Some(name) => after.is_none().then(|| name.clone()).into_iter().collect(),
        None => all(view, after, limit),
    }
}

/// Only this one.
#[must_use]
pub fn only(name: String) -> impl Names {
    one_or(Some(name), |_: View<'_>, _: Option<&str>, _: usize| Vec::new())
}

/// Some of them.
pub struct Slice<T> {
    pub items: Vec<(String, Option<T>)>,
    /// There are more behind the last.
    pub more: bool,
    pub revision: Revision,
    /// The last of them has a great deal.
    pub is_crowd: bool,
}

enum Look<T> {
    Shown(T),
    Crowd(Excerpt),
}

/// One object of a recipe, as of a revision.
pub struct One<T> {
    pub shown: T,
    pub revision: Revision,
    /// It has a great deal: what is made of it is made [`aside`].
    pub is_crowd: bool,
}

/// Look at one object.
///
/// # Errors
/// It took so long that its revision is compacted.
pub async fn one<T: Send + 'static>(
    node: &Node,
    recipe: &str,
    name: &str,
    show: impl Fn(View<'_>, &str) -> T + Send + 'static,
) -> Result<One<T>, Fault> {
    let look =
        |store: &Store| (Look::at(store.view(), recipe, name, |view| show(view, name)), store.revision());
    let (look, revision) = node.read(look);
    let (shown, is_crowd) = match look {
        Look::Shown(shown) => (shown, false),
        Look::Crowd(excerpt) => {
            let (excerpt, name) = (filled(node, excerpt).await?, name.to_owned());
            (aside(move || excerpt.look(|view| show(view, &name))).await, true)
        }
    };
    Ok(One { shown, revision, is_crowd })
}

impl<T> One<T> {
    /// The same object shown otherwise.
    pub fn with<U>(self, shown: U) -> One<U> {
        One { shown, revision: self.revision, is_crowd: self.is_crowd }
    }
}

/// All keys of an object, taken in slices.
async fn filled(node: &Node, mut excerpt: Excerpt) -> Result<Excerpt, HistoryError> {
    while !node.read(|store| excerpt.take(store, ROWS))? {
        tokio::task::yield_now().await;
    }
    Ok(excerpt)
}

impl<N, S> Many<N, S> {
    /// The first objects behind a name, at most `limit`, as they are or were.
    ///
    /// # Errors
    /// That revision is compacted, or not there yet.
    pub async fn slice<T>(
        &self,
        app: &App,
        at: Option<Revision>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Slice<T>, HistoryError>
    where
        N: Names,
        S: Show<T>,
    {
        let limit = limit.min(SLICE);
        let (mut slice, crowd) = app.node.read(|store| {
            let view = at.map_or_else(|| Ok(store.view()), |at| store.view_at(at))?;
            let (begun, mut items) = (Instant::now(), Vec::new());
            let mut crowd = None;
            let mut names = (self.names)(view, after, limit + 1).into_iter();
            for name in names.by_ref().take(limit) {
                let look = match self.whole {
                    Some(recipe) => Look::at(view, recipe, &name, |view| (self.show)(view, &name)),
                    None => Look::Shown((self.show)(view, &name)),
                };
                match look {
                    Look::Shown(shown) => items.push((name, shown)),
                    Look::Crowd(excerpt) => crowd = Some((name, excerpt)),
                }
                if crowd.is_some() || begun.elapsed() > SLICE_TIME {
                    break;
                }
            }
            let (more, revision, is_crowd) = (names.len() > 0, view.revision(), crowd.is_some());
            Ok((Slice { items, more, revision, is_crowd }, crowd))
        })?;
        if let Some((name, excerpt)) = crowd {
            let shown = filled(&app.node, excerpt).await?.look(|view| (self.show)(view, &name));
            slice.items.push((name, shown));
        }
        Ok(slice)
    }
}

impl<T> Look<T> {
    fn at(view: View<'_>, recipe: &str, name: &str, show: impl FnOnce(View<'_>) -> T) -> Self {
        let prefix = match recipes::selection(recipe, name) {
            Some(Selection::Prefix(prefix)) => Key::from_bytes(&prefix),
            _ => None,
        };
        match prefix.filter(|prefix| view.front(prefix.clone()).nth(CROWD).is_some()) {
            Some(prefix) => Self::Crowd(Excerpt::new(view, prefix)),
            None => Self::Shown(show(view)),
        }
    }
}
