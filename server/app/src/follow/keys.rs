//! Keys that are followed: what there is at a revision, if that is asked for, and every change from there on.

use std::sync::Arc;

use coracle_store::etcd::is_lease;
use coracle_store::{
    Change, Flaw, HistoryError, Key, Order, Page, Range, Record, Revision, Selection, Store, View, session,
};

use super::{Frame, Next, Source, Stage, Stream};
use crate::look::{Many, aside};
use crate::read::{AHEAD, Freshness};
use crate::{App, Caller, Fault};

/// Changes looked at under one hold of the state's lock.
const SCAN: usize = 2048;
/// Changes told together, and what they have in bytes. A larger one is told alone.
const BATCH: usize = 128;
const BATCH_BYTES: usize = 64 * 1024;
/// Items of one part of a snapshot, and their bytes.
const PART: usize = 256;
const PART_BYTES: usize = 256 * 1024;
/// What an item has beside its key and value, in bytes: nearly.
const ITEM_BYTES: usize = 128;

/// What is followed.
pub struct Scope {
    /// Changes are told if they have an event in it, with all their events.
    pub selection: Selection,
    pub snapshot: Snapshot,
}

/// What there is to show before the changes.
pub enum Snapshot {
    Nothing,
    /// The keys of the selection with their records.
    Records,
    /// The objects of a family, however many, and however much each of them has.
    Objects(Many<Names, Show>),
}

/// Names behind a name, at most so many.
pub type Names = Box<dyn Fn(View<'_>, Option<&str>, usize) -> Vec<String> + Send + Sync>;
/// One object, to be written when nobody waits for the state.
pub type Show = Box<dyn Fn(View<'_>, &str) -> Option<Write> + Send + Sync>;
/// Writes an object in the words of the protocol that asked for it.
pub type Write = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// A part of a snapshot.
#[derive(Debug)]
pub enum Items {
    Records(Vec<(Key, Arc<Record>)>),
    /// Each in the words of the protocol that asked for it.
    Objects(Vec<Vec<u8>>),
}

/// Where to begin.
#[derive(Debug, Clone, Copy, Default)]
pub struct Begin {
    /// Behind this revision; with what happens from now on if there is none.
    pub after: Option<Revision>,
    /// If there is none, show first what there is.
    pub snapshot: bool,
    pub on_gap: OnGap,
    /// `after` may be a revision that is about to come. Otherwise one that the cluster has not reached is a gap.
    pub ahead: bool,
}

/// What to do if some of what happened behind `after` is kept no more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnGap {
    /// Tell the gap and show what there is; but refuse after a restore, which may have undone what the reader was told.
    #[default]
    TellWithinEpoch,
    Tell,
    Refuse,
}

/// See the module.
pub struct Keys {
    scope: Scope,
    gap: Option<(Revision, Revision)>,
    at: At,
    /// The row of a lease that is followed, as its reader knows it. No change tells of that: it is shown anew.
    lease: Option<Arc<Record>>,
}

#[derive(Debug, Clone)]
enum At {
    /// In the snapshot of a revision, behind a key.
    Records(Revision, Option<Key>),
    /// Behind a name.
    Objects(Revision, Option<String>),
    /// Everything up to here is told, or does not concern this stream.
    Changes(Revision),
}

/// Where a stream is, to go on from there once more: the frames are the same.
#[derive(Debug, Clone)]
pub struct Position(Stage, At);

impl App {
    /// Follow keys. Answers the revision that the stream begins with.
    ///
    /// # Errors
    /// This node does not get to where it may look, has no place for another stream, or there is a gap.
    pub async fn follow(
        &self,
        caller: &Caller,
        scope: Scope,
        begin: Begin,
        freshness: Freshness,
    ) -> Result<(Revision, Stream<Keys>), Fault> {
        let place = self.open_stream()?;
        let watch = self.node.watch(scope.selection.clone());
        self.settle(caller, &scope.selection, freshness).await?;
        let (after, ahead) = (begin.after.unwrap_or_default(), if begin.ahead { AHEAD } else { 0 });
        let is_foreign = self.is_foreign(caller, after.0, |store| store.revision().0 + ahead).await?;
        let (revision, keys) =
            self.node.read(|store| (store.revision(), Keys::new(store, scope, begin, is_foreign)));
        let mut stream = Stream::new(self, keys?, watch, place, freshness);
        if begin.after.is_none() && matches!(stream.source.at, At::Changes(_)) {
            stream.stage = Stage::New(revision);
        }
        Ok((revision, stream))
    }
}

impl Stream<Keys> {
    #[must_use]
    pub fn selection(&self) -> &Selection {
        &self.source.scope.selection
    }

    /// Where the stream is; `None` if it could not go on from there with the same frames.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        let is_repeatable =
            self.stage != Stage::Ended && matches!(self.source.at, At::Records(..) | At::Changes(_));
        is_repeatable.then(|| Position(self.stage, self.source.at.clone()))
    }

    /// Go on from where the stream was.
    pub fn go_back(&mut self, position: Position) {
        (self.stage, self.source.at) = (position.0, position.1);
    }
}

impl Keys {
    fn new(store: &Store, scope: Scope, begin: Begin, is_foreign: bool) -> Result<Self, Fault> {
        let now = store.revision();
        let (asked, oldest) = (begin.after.unwrap_or(now), store.compact_revision());
        // Behind a revision that is still to come there is nothing yet.
        let missing =
            if is_foreign { Some(HistoryError::Compacted(oldest)) } else { store.changes_after(asked).err() };
        // What this cluster says of a key that it was restored with is no news of before.
        let is_current = matches!(&scope.selection, Selection::Key(key) if store.get(key).is_some_and(|it| it.mod_revision == asked));
        let (after, gap) = match (missing, begin.on_gap) {
            (None, _) => (asked, None),
            (Some(error), OnGap::Refuse) => return Err(error.into()),
            (Some(error @ HistoryError::Before(_)), OnGap::TellWithinEpoch) if !is_current => {
                return Err(error.into());
            }
            (Some(_), _) => (oldest, Some((asked, oldest))),
        };
        let gap = gap.filter(|_| !Flaw::SilentGap.is_on());
        let lease = lease(store, &scope.selection).cloned();
        // Who comes back may have missed that.
        let has_ended = matches!(scope.selection, Selection::Session(id) if store.end_of_lease(id).is_some());
        let shows = gap.is_some() || if begin.after.is_none() { begin.snapshot } else { has_ended };
        let at = match &scope.snapshot {
            Snapshot::Records if shows => At::Records(now, None),
            Snapshot::Objects(_) if shows => At::Objects(now, None),
            _ => At::Changes(after),
        };
        Ok(Self { scope, gap, at, lease })
    }

    /// The next part of the snapshot, and where to go on.
    async fn part(&mut self, app: &App) -> Result<(Revision, Items, Option<At>), HistoryError> {
        Ok(match (&mut self.at, &self.scope.snapshot) {
            (At::Records(revision, behind), _) => {
                let (at, selection) = (*revision, &self.scope.selection);
                let Page { items, more, .. } =
                    app.node.read(|store| records(store, selection, behind.as_ref(), at))?;
                let last = items.last().filter(|_| more).map(|(key, _)| key.clone());
                (at, Items::Records(items), last.map(|last| At::Records(at, Some(last))))
            }
            (At::Objects(revision, behind), Snapshot::Objects(many)) => {
                let (at, mut items) = (*revision, Vec::new());
                let last = objects(app, many, behind.clone(), at, &mut items).await?;
                (at, Items::Objects(items), last.map(|last| At::Objects(at, Some(last))))
            }
            (At::Changes(revision) | At::Objects(revision, _), _) => {
                (*revision, Items::Objects(Vec::new()), None)
            }
        })
    }
}

impl Source for Keys {
    type Items = Items;
    type Changes = Vec<Arc<Change>>;

    async fn look(&mut self, app: &App, _: bool) -> Next<Items, Vec<Arc<Change>>> {
        if let Some((from, to)) = self.gap.take() {
            return Next::Frame(Frame::Gap { from: from.0, to: to.0 });
        }
        if let At::Changes(after) = self.at {
            let selection = &self.scope.selection;
            let (look, lease) =
                app.node.read(|store| (changes(store, selection, after), lease(store, selection).cloned()));
            let Ok(look) = look else { return Next::Lost(after.0) };
            self.at = At::Changes(look.upto);
            return match look {
                Look { changes, .. } if !changes.is_empty() => Next::Frame(Frame::Changes(changes)),
                Look { end: Some(newest), .. } if lease != self.lease => {
                    (self.at, self.lease) = (At::Objects(newest, None), lease);
                    Next::More
                }
                Look { end: Some(newest), .. } => Next::End(newest),
                Look { .. } => Next::More,
            };
        }
        // Boxed: what happens once shall not make every stream larger.
        match Box::pin(self.part(app)).await {
            Ok((revision, items, next)) => {
                let more = next.is_some();
                self.at = next.unwrap_or(At::Changes(revision));
                Next::Frame(Frame::Snapshot { revision, items, more })
            }
            // It took longer to read than history is kept.
            Err(_) => Next::Lost(0),
        }
    }

    fn pass(&mut self, revision: Revision) {
        if let At::Changes(at) = &mut self.at {
            *at = revision.max(*at);
        }
    }

    fn after(&self) -> u64 {
        match self.at {
            At::Changes(at) => at.0,
            // Whoever has a part of what there is begins again.
            At::Records(..) | At::Objects(..) => 0,
        }
    }
}

/// The row of the selected session, if that is a lease.
fn lease<'a>(store: &'a Store, selection: &Selection) -> Option<&'a Arc<Record>> {
    let Selection::Session(id) = selection else { return None };
    store.get(&session::key(*id)).filter(|row| is_lease(row))
}

/// What one look at the history has found.
struct Look {
    changes: Vec<Arc<Change>>,
    upto: Revision,
    /// The newest revision, if nothing newer is there.
    end: Option<Revision>,
}

/// The next changes of a selection after a revision.
fn changes(store: &Store, selection: &Selection, after: Revision) -> Result<Look, HistoryError> {
    let newest = store.revision();
    let mut look = Look { changes: Vec::new(), upto: after, end: Some(newest) };
    if after >= newest {
        return Ok(look);
    }
    let mut bytes = 0;
    for (seen, change) in store.changes_after(after)?.enumerate() {
        let is_told = change.events.iter().any(|event| selection.concerns(event));
        bytes += if is_told { change.bytes() } else { 0 };
        let is_full = look.changes.len() == BATCH || (bytes > BATCH_BYTES && !look.changes.is_empty());
        if seen == SCAN || is_full {
            look.end = None;
            return Ok(look);
        }
        if is_told {
            look.changes.push(change.clone());
        }
        look.upto = change.revision;
    }
    look.upto = newest;
    Ok(look)
}

/// Records behind a key as they were at a revision.
fn records(
    store: &Store,
    selection: &Selection,
    behind: Option<&Key>,
    at: Revision,
) -> Result<Page, HistoryError> {
    let few = |items| Ok(Page { items, more: false, revision: at });
    let (start, end) = match selection {
        Selection::All | Selection::Session(_) => return few(Vec::new()),
        Selection::Key(key) => {
            let record = store.get_at(key, at)?;
            return few(record.map(|record| (key.clone(), record)).into_iter().collect());
        }
        Selection::Prefix(prefix) => (Key::from_bytes(prefix), Key::after_prefix(prefix)),
        Selection::Range(start, end) => (Some(start.clone()), Some(end.clone())),
    };
    let Some(start) = behind.map(|key| key.within(&[b"\0"])).or(start) else { return few(Vec::new()) };
    // An end in the next family is the end of this one.
    let end = end.filter(|end| end.family() == start.family());
    let mut page = store.range(&Range { start, end, order: Order::Ascending, limit: PART, at: Some(at) })?;
    let mut bytes = 0;
    let fitting = page.items.iter().take_while(|(key, record)| {
        let fits = bytes <= PART_BYTES;
        bytes += key.as_bytes().len() + record.value.len() + ITEM_BYTES;
        fits
    });
    let fitting = fitting.count();
    page.more |= fitting < page.items.len();
    page.items.truncate(fitting);
    Ok(page)
}

/// Add objects behind a name as they were at a revision; the last name if there are more.
async fn objects(
    app: &App,
    many: &Many<Names, Show>,
    mut behind: Option<String>,
    at: Revision,
    items: &mut Vec<Vec<u8>>,
) -> Result<Option<String>, HistoryError> {
    let (mut left, mut bytes) = (PART, 0);
    while left > 0 {
        let slice = many.slice(app, Some(at), behind.as_deref(), left).await?;
        left -= slice.items.len();
        for (name, write) in slice.items {
            if bytes > PART_BYTES {
                return Ok(behind);
            }
            behind = Some(name);
            if let Some(write) = write {
                let item = if slice.is_crowd { aside(write).await } else { write() };
                bytes += item.len();
                items.push(item);
            }
        }
        if !slice.more {
            return Ok(None);
        }
        tokio::task::yield_now().await;
    }
    Ok(behind)
}
