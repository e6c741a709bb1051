//! The watch source for keys: an optional snapshot at one revision, then every change after it.

use std::sync::Arc;

use coracle_store::{
    Change, HistoryError, InjectedBug, Key, Record, Revision, Selection, Store, View, session,
};

use super::history_scan::{HistoryScan, check_readable};
use super::protection::ServiceProtection;
use super::{SourceStep, WatchFrame, WatchSource, WatchStage, WatchStream};
use crate::request::objects::{ObjectLister, aside};
use crate::request::read::{Freshness, MAX_REVISIONS_AHEAD};
use crate::{ApiError, App, Caller};

/// The maximum number and total size of the items in one snapshot frame.
const PART: usize = 256;
const PART_BYTES: usize = 256 * 1024;
/// The approximate size of an item in addition to its key and value.
const ITEM_BYTES: usize = 128;

/// What a watch covers.
pub struct WatchScope {
    /// A change is sent, with all its events, if one of its events is in this selection.
    pub selection: Selection,
    pub snapshot: WatchSnapshotKind,
}

/// What the snapshot before the changes contains.
pub enum WatchSnapshotKind {
    Nothing,
    /// The keys of the selection with their records.
    Records,
    /// The objects of a resource type, of any number and size.
    Objects(ObjectLister<ListNamesFn, ReadObjectFn>),
}

/// Lists a limited number of names after a given name.
pub type ListNamesFn = Box<dyn Fn(View<'_>, Option<&str>, usize) -> Vec<String> + Send + Sync>;
/// Reads one object, and returns a function that serializes it after the state lock is released.
pub type ReadObjectFn = Box<dyn Fn(View<'_>, &str) -> Option<SerializeFn> + Send + Sync>;
/// Serializes an object in the format of the requesting protocol.
pub type SerializeFn = Box<dyn FnOnce() -> Vec<u8> + Send>;

/// A part of a snapshot.
#[derive(Debug)]
pub enum SnapshotItems {
    Records(Vec<(Key, Arc<Record>)>),
    /// Objects serialized in the format of the requesting protocol.
    Objects(Vec<Vec<u8>>),
}

/// Where a watch starts.
#[derive(Debug, Clone, Copy, Default)]
pub struct WatchStart {
    /// Start after this revision. `None` starts at the current revision.
    pub after: Option<Revision>,
    /// If `after` is `None`, send a snapshot first.
    pub snapshot: bool,
    pub on_gap: OnGap,
    /// Allow `after` to be slightly in the future. Otherwise a revision that the cluster has not reached is a gap.
    pub ahead: bool,
}

/// What to do if some changes since `after` are no longer retained.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnGap {
    /// Report the gap and send a snapshot, but fail after a restore, which may have undone changes that the client saw.
    #[default]
    ReportWithinEpoch,
    Report,
    Fail,
}

/// A [`WatchSource`] that reads keys and their history.
pub struct KeySource {
    scope: WatchScope,
    gap: Option<(Revision, Revision)>,
    at: KeyCursor,
    /// The row of a watched lease, as last sent to the client. Changes to it are not in the history, so the stream
    /// sends a new snapshot instead.
    lease: Option<Arc<Record>>,
    service: Option<Arc<ServiceProtection>>,
    /// The next change is too large to send, and the client has been told the revision before it.
    is_at_large_change: bool,
}

#[derive(Debug, Clone)]
enum KeyCursor {
    /// In the snapshot of a revision, after a key.
    Records(Revision, Option<Key>),
    /// In the snapshot of a revision, after an object name.
    Objects(Revision, Option<String>),
    /// Every change up to this revision was sent or is irrelevant to this stream.
    Changes(Revision),
}

type KeyStep = SourceStep<SnapshotItems, Vec<Arc<Change>>>;

/// A saved position of a stream. Rewinding to it produces the same frames again.
#[derive(Debug, Clone)]
pub struct SavedWatchPosition(WatchStage, KeyCursor);

impl App {
    /// Opens a watch stream on keys. Also returns the revision at which it starts.
    ///
    /// # Errors
    /// This node cannot reach the required freshness in time or has too many streams, or there is a gap that `begin`
    /// does not allow.
    pub async fn watch_keys(
        &self,
        caller: &Caller,
        scope: WatchScope,
        begin: WatchStart,
        freshness: Freshness,
    ) -> Result<(Revision, WatchStream<KeySource>), ApiError> {
        let slot = self.admit_stream()?;
        let watch = self.node.watch(scope.selection.clone());
        self.prepare_read(caller, &scope.selection, freshness).await?;

        let after = begin.after.unwrap_or_default();
        let ahead = if begin.ahead { MAX_REVISIONS_AHEAD } else { 0 };
        let is_foreign = self.is_beyond_cluster(caller, after.0, |store| store.revision().0 + ahead).await?;
        let gap_end = match begin.after {
            Some(after) => check_readable(self, std::slice::from_ref(&scope.selection), after).await?,
            None => None,
        };

        let (revision, keys) = self
            .node
            .read(|store| (store.revision(), KeySource::new(store, scope, begin, is_foreign, gap_end)));
        let keys = keys?;
        let mut stream = WatchStream::new(self, keys, watch, slot, freshness);
        if begin.after.is_none() && matches!(stream.source.at, KeyCursor::Changes(_)) {
            stream.stage = WatchStage::New(revision);
        }
        Ok((revision, stream))
    }
}

impl WatchStream<KeySource> {
    #[must_use]
    pub fn selection(&self) -> &Selection {
        &self.source.scope.selection
    }

    /// Keeps `service` at the revision of the latest frame. Call this before reading the first frame.
    pub fn track_service(&mut self, service: Arc<ServiceProtection>) {
        self.source.service = Some(service);
    }

    /// The service that [`Self::track_service`] has set.
    #[must_use]
    pub fn service(&self) -> Option<&ServiceProtection> {
        self.source.service.as_deref()
    }

    /// The current position, or `None` if rewinding to it would not produce the same frames.
    #[must_use]
    pub fn position(&self) -> Option<SavedWatchPosition> {
        let is_repeatable = self.stage != WatchStage::Ended
            && matches!(self.source.at, KeyCursor::Records(..) | KeyCursor::Changes(_));
        is_repeatable.then(|| SavedWatchPosition(self.stage, self.source.at.clone()))
    }

    /// Rewinds the stream to a saved position.
    pub fn rewind(&mut self, position: SavedWatchPosition) {
        self.stage = position.0;
        self.source.at = position.1;
    }
}

impl KeySource {
    /// `gap_end` is the result of [`check_readable`].
    fn new(
        store: &Store,
        scope: WatchScope,
        begin: WatchStart,
        is_foreign: bool,
        gap_end: Option<Revision>,
    ) -> Result<Self, ApiError> {
        let now = store.revision();
        let requested = begin.after.unwrap_or(now);
        let oldest = store.compact_revision().max(gap_end.unwrap_or_default());
        // A future revision has no changes after it yet.
        let unreadable =
            store.changes_after(requested).err().filter(|error| *error != HistoryError::Archived);
        let missing = if is_foreign {
            Some(HistoryError::Compacted(oldest))
        } else {
            unreadable.or(gap_end.map(|_| HistoryError::Compacted(oldest)))
        };

        // A client that has the key's current revision has seen nothing that a restore undid.
        let is_current = matches!(&scope.selection, Selection::Key(key) if store.get(key).is_some_and(|it| it.mod_revision == requested));
        let (after, gap) = match (missing, begin.on_gap) {
            (None, _) => (requested, None),
            (Some(error), OnGap::Fail) => return Err(error.into()),
            (Some(error @ HistoryError::BeforeRestore(_)), OnGap::ReportWithinEpoch) if !is_current => {
                return Err(error.into());
            }
            (Some(_), _) => (oldest, Some((requested, oldest))),
        };
        let gap = gap.filter(|_| !InjectedBug::SilentGap.is_on());

        let lease = lease(store, &scope.selection).cloned();
        // A client that resumes may have missed the end of the lease.
        let has_ended =
            matches!(scope.selection, Selection::Session(id) if store.lease_end_cause(id).is_some());
        let shows = gap.is_some() || if begin.after.is_none() { begin.snapshot } else { has_ended };
        let at = match &scope.snapshot {
            WatchSnapshotKind::Records if shows => KeyCursor::Records(now, None),
            WatchSnapshotKind::Objects(_) if shows => KeyCursor::Objects(now, None),
            _ => KeyCursor::Changes(after),
        };
        Ok(Self { scope, gap, at, lease, service: None, is_at_large_change: false })
    }

    /// Scans the history after a revision. Also returns the watched lease's row as of the start of the scan.
    async fn scan(
        &self,
        app: &App,
        after: Revision,
    ) -> Result<(HistoryScan, Option<Arc<Record>>), HistoryError> {
        let selection = &self.scope.selection;
        let (scan, newest, lease) = app.node.read(|store| {
            (
                HistoryScan::of_tail(store, selection, after),
                store.revision(),
                lease(store, selection).cloned(),
            )
        });
        if !matches!(scan, Err(HistoryError::Archived)) {
            return Ok((scan?, lease));
        }
        Ok((Box::pin(HistoryScan::of_archive(app, selection, after, newest)).await?, lease))
    }

    /// Reads the next changes after a revision.
    async fn next_changes(&mut self, app: &App, after: Revision) -> Result<KeyStep, HistoryError> {
        let (scan, lease) = self.scan(app, after).await?;
        self.at = KeyCursor::Changes(scan.upto);
        Ok(match scan {
            HistoryScan { changes, .. } if !changes.is_empty() => {
                SourceStep::Frame(WatchFrame::Changes(changes))
            }
            HistoryScan { end: Some(newest), .. } if lease != self.lease => {
                self.at = KeyCursor::Objects(newest, None);
                self.lease = lease;
                SourceStep::More
            }
            scan => step_without_changes(&scan),
        })
    }

    /// Like [`Self::next_changes`], for the instances of a service.
    async fn next_service_changes(
        &mut self,
        app: &App,
        after: Revision,
        service: &ServiceProtection,
    ) -> Result<KeyStep, HistoryError> {
        let newest = app.node.read(Store::revision);
        if after > newest {
            return Ok(SourceStep::End(newest));
        }

        service.load(app, after).await?;
        let (scan, _) = self.scan(app, after).await?;
        let Some(first) = scan.changes.first().map(|change| change.revision) else {
            self.skip_to(scan.upto);
            return Ok(step_without_changes(&scan));
        };

        let changes = service.advance(app, scan.changes).await?;
        self.at = KeyCursor::Changes(changes.last().map_or(first, |change| change.revision));
        Ok(SourceStep::Frame(WatchFrame::Changes(changes)))
    }

    /// Reads the next part of the snapshot, and returns the cursor for the part after it.
    async fn next_snapshot_part(
        &mut self,
        app: &App,
    ) -> Result<(Revision, SnapshotItems, Option<KeyCursor>), HistoryError> {
        if let Some(service) = &self.service
            && let KeyCursor::Objects(revision, _) = &self.at
        {
            service.load(app, *revision).await?;
        }

        Ok(match (&mut self.at, &self.scope.snapshot) {
            (KeyCursor::Records(revision, behind), _) => {
                let at = *revision;
                let selection = &self.scope.selection;
                let behind = behind.as_ref();
                let (items, more) = app.node.read_at(at, |view| records(view, selection, behind)).await?;
                let last = items.last().filter(|_| more).map(|(key, _)| key.clone());
                (at, SnapshotItems::Records(items), last.map(|last| KeyCursor::Records(at, Some(last))))
            }
            (KeyCursor::Objects(revision, behind), WatchSnapshotKind::Objects(many)) => {
                let at = *revision;
                let mut items = Vec::new();
                let last = objects(app, many, behind.clone(), at, &mut items).await?;
                (at, SnapshotItems::Objects(items), last.map(|last| KeyCursor::Objects(at, Some(last))))
            }
            (KeyCursor::Changes(revision) | KeyCursor::Objects(revision, _), _) => {
                (*revision, SnapshotItems::Objects(Vec::new()), None)
            }
        })
    }
}

impl WatchSource for KeySource {
    type Items = SnapshotItems;
    type Changes = Vec<Arc<Change>>;
    const SCANS_HISTORY: bool = true;

    async fn read_next(&mut self, app: &App, _: bool) -> KeyStep {
        if let Some((from, to)) = self.gap.take() {
            return SourceStep::Frame(WatchFrame::Gap { from: from.0, to: to.0 });
        }

        if let KeyCursor::Changes(after) = self.at {
            let step = match self.service.clone() {
                Some(service) => Box::pin(self.next_service_changes(app, after, &service)).await,
                None => self.next_changes(app, after).await,
            };
            return match step {
                Ok(step) => step,
                Err(HistoryError::Missing) => SourceStep::Missing,
                // The client must resume right before this change, so that its next request reports the gap.
                Err(HistoryError::Compacted(large))
                    if !self.is_at_large_change && large > app.node.read(Store::compact_revision) =>
                {
                    let revision = Revision(large.0 - 1);
                    self.skip_to(revision);
                    self.is_at_large_change = true;
                    SourceStep::Frame(WatchFrame::Progress { revision, after: revision.0 })
                }
                Err(_) => SourceStep::Lost(after.0),
            };
        }

        // Boxed, so that this one-time step does not make every stream's future larger.
        match Box::pin(self.next_snapshot_part(app)).await {
            Ok((revision, items, next)) => {
                let more = next.is_some();
                self.at = next.unwrap_or(KeyCursor::Changes(revision));
                SourceStep::Frame(WatchFrame::Snapshot { revision, items, more })
            }
            Err(HistoryError::Missing) => SourceStep::Missing,
            // The snapshot's revision was compacted before the client finished reading it.
            Err(_) => SourceStep::Lost(0),
        }
    }

    fn skip_to(&mut self, revision: Revision) {
        if let KeyCursor::Changes(at) = &mut self.at {
            if let Some(service) = &self.service {
                service.skip(*at, revision.max(*at));
            }
            *at = revision.max(*at);
        }
    }

    fn resume_position(&self) -> u64 {
        match self.at {
            KeyCursor::Changes(at) => at.0,
            // A client with a partial snapshot must start over.
            KeyCursor::Records(..) | KeyCursor::Objects(..) => 0,
        }
    }
}

/// The row of the selected session, if that is a lease.
fn lease<'a>(store: &'a Store, selection: &Selection) -> Option<&'a Arc<Record>> {
    let Selection::Session(id) = selection else { return None };
    store.get(&session::key(*id)).filter(|row| row.is_lease())
}

fn step_without_changes(scan: &HistoryScan) -> KeyStep {
    match scan.end {
        Some(newest) => SourceStep::End(newest),
        None if scan.is_archived => SourceStep::Scanned(scan.upto),
        None => SourceStep::More,
    }
}

/// Reads a page of the records after a key. Also returns whether more follow.
fn records(view: View<'_>, selection: &Selection, behind: Option<&Key>) -> (Vec<(Key, Arc<Record>)>, bool) {
    let (start, end) = match selection {
        Selection::All | Selection::Session(_) => (None, None),
        Selection::Key(key) => {
            return (view.get(key).map(|record| (key.clone(), record.clone())).into_iter().collect(), false);
        }
        Selection::Prefix(prefix) => (Key::from_bytes(prefix), Key::after_prefix(prefix)),
        Selection::Range { start, end } => (Some(start.clone()), Some(end.clone())),
    };

    let mut items = Vec::new();
    let mut bytes = 0;
    let Some(start) = behind.map(|key| key.extended(&[b"\0"])).or(start) else { return (items, false) };
    // An end key in the next resource type means the end of this one.
    let end = end.filter(|end| end.resource_type() == start.resource_type());

    // A part must end at the same key in the tail and in the archive, because its frame is shared and may be rebuilt.
    for (key, record) in view.span(&start, end.as_ref()) {
        if items.len() == PART || bytes > PART_BYTES {
            return (items, true);
        }
        bytes += key.as_bytes().len() + record.value.len() + ITEM_BYTES;
        items.push((key.clone(), record.clone()));
    }
    (items, false)
}

/// Appends the objects after a name, as of a revision. Returns the last name if there are more.
async fn objects(
    app: &App,
    many: &ObjectLister<ListNamesFn, ReadObjectFn>,
    mut behind: Option<String>,
    at: Revision,
    items: &mut Vec<Vec<u8>>,
) -> Result<Option<String>, HistoryError> {
    let mut reader = app.node.pinned_reader(Some(at));
    let mut left = PART;
    let mut bytes = 0;

    while left > 0 {
        let slice = many.read_batch(&mut reader, behind.as_deref(), left).await?;
        left -= slice.items.len();
        for (name, write) in slice.items {
            if bytes > PART_BYTES {
                return Ok(behind);
            }
            behind = Some(name);
            if let Some(write) = write {
                let item = if slice.is_large { aside(write).await } else { write() };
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
