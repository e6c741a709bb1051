//! Defines [`View`], through which everything reads the state.

use std::borrow::Cow;
use std::sync::Arc;

use crate::auth::RequiredPermission;
use crate::calendar::Calendar;
use crate::command::Principal;
use crate::command::reply::Rejection;
use crate::feature_level::FeatureLevel;
use crate::ids::{Key, ResourceType, Revision, SessionId, Timestamp};
use crate::mvcc;
use crate::mvcc::past::{Either, PastRange};
use crate::mvcc::record::Record;
use crate::mvcc::window::Window;
use crate::restore::epoch::Epoch;
use crate::session::{self, Session};
use crate::store::{HistoryError, State};
use crate::testing::work_counter::step;

/// A consistent read-only view of the state, at the current revision or a past one.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub(crate) state: &'a State,
    /// A past revision, or `None` for the current one.
    at: Option<Revision>,
    /// Supplies what the tail no longer has.
    window: Option<&'a Window>,
}

impl<'a> View<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        Self { state, at: None, window: None }
    }

    pub(crate) fn at(state: &'a State, at: Revision) -> Result<Self, HistoryError> {
        let at = state.check_readable(at)?;
        Ok(Self { state, at: (at < state.revision).then_some(at), window: None })
    }

    /// Returns a view at the window's revision, which may be archived.
    pub(crate) fn through(state: &'a State, window: &'a Window) -> Result<Self, HistoryError> {
        match Self::at(state, window.revision()) {
            Ok(view) => Ok(Self { window: Some(window), ..view }),
            Err(HistoryError::Archived) => {
                Ok(Self { state, at: Some(window.revision()), window: Some(window) })
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether the view shows a revision before the current one.
    #[must_use]
    pub fn is_past(self) -> bool {
        self.at.is_some()
    }
    /// Returns whether a key exists now and has not changed since the view's revision.
    #[must_use]
    pub fn is_unchanged(self, key: &Key) -> bool {
        self.state.keys.get(key).is_some_and(|record| record.mod_revision <= self.revision())
    }
    /// Returns whether the view's revision is older than the tail, so that its values may come from the disk.
    #[must_use]
    pub fn is_archived(self) -> bool {
        self.archived().is_some()
    }
    fn archived(self) -> Option<&'a Window> {
        self.window.filter(|window| window.revision() < self.state.history.start())
    }
    /// The revision this view shows.
    #[must_use]
    pub fn revision(self) -> Revision {
        self.at.unwrap_or(self.state.revision)
    }
    #[must_use]
    pub fn epoch(self) -> Epoch {
        self.state.epoch
    }
    /// Returns the revision at which the current epoch started.
    #[must_use]
    pub fn epoch_start(self) -> Revision {
        self.state.start_of(self.state.epoch)
    }
    /// Returns whether a number was issued before `epoch`, which is the current epoch or an earlier one of this state.
    #[must_use]
    pub fn predates(self, number: Revision, epoch: Epoch) -> bool {
        self.state.predates(number, epoch)
    }
    /// The current feature level, also in a view of the past.
    #[must_use]
    pub fn level(self) -> FeatureLevel {
        self.state.level
    }
    /// Returns whether a principal currently has a permission.
    #[must_use]
    pub fn is_allowed(self, principal: &Principal, permission: &RequiredPermission) -> bool {
        self.state.policy.rights(principal, self.state.now).is_some_and(|rights| rights.allows(permission))
    }
    /// Returns whether the roles of those who set up an automatic write still allow it. They outlast any token. An empty
    /// list allows everything, because it was recorded without authentication.
    #[must_use]
    pub fn roles_allow(self, roles: &[Box<str>], permissions: &[RequiredPermission]) -> bool {
        roles.is_empty() || {
            let rights = self.state.policy.rights_of_roles(roles);
            permissions.iter().all(|permission| rights.allows(permission))
        }
    }
    /// Rejects a session ID from an earlier epoch.
    ///
    /// # Errors
    /// [`Rejection::EpochChanged`].
    pub fn check_epoch(self, id: SessionId) -> Result<(), Rejection> {
        // A node that has no state yet generates IDs as if there had been no restore.
        if self.epoch().may_have_issued(id) || self.state.sessions.get(id).is_some() {
            return Ok(());
        }
        Err(Rejection::EpochChanged(self.epoch()))
    }
    #[must_use]
    pub fn calendar(self) -> &'a Calendar {
        &self.state.calendar
    }
    /// Returns [`Self::now`] as the clocks show it.
    #[must_use]
    pub fn calendar_time(self) -> Timestamp {
        self.state.calendar.time_at(self.now())
    }
    /// Returns the log time. In a past view it is that of the view's revision, or of the next if that is compacted.
    #[must_use]
    pub fn now(self) -> Timestamp {
        let Some(at) = self.at else { return self.state.now };
        let history = &self.state.history;
        if let Some(window) = self.window
            && at.max(self.state.oldest_readable().next()) <= history.start()
        {
            return window.time();
        }
        let change = history.change(at).or_else(|| history.change(at.next()));
        change.map_or(self.state.now, |change| change.time)
    }
    #[must_use]
    pub fn get(self, key: &Key) -> Option<&'a Arc<Record>> {
        let Some(at) = self.at else { return self.state.keys.get(key) };
        match self.archived() {
            None => self.state.get_at(key, at),
            Some(window) => window.get(self.state, key),
        }
    }
    /// Returns the keys of a resource type whose name starts with `prefix`, in order.
    pub fn scan(
        self,
        resource_type: ResourceType,
        prefix: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        self.with_prefix(Key::new(resource_type, prefix))
    }
    /// Keys that start with the bytes of `prefix`, in order.
    pub fn with_prefix(
        self,
        prefix: Key,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        self.range(mvcc::prefix_bounds(Some(prefix)))
    }
    /// Like [`Self::with_prefix`], but forward only. Cheaper for a few keys, as it does not search for the range's end.
    pub fn forward_from_prefix(
        self,
        prefix: Key,
    ) -> impl Iterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        match self.at {
            None => Either::Current(
                self.state.keys.forward_from_prefix(prefix).inspect(|(_, record)| step(record.value.len())),
            ),
            Some(_) => Either::Past(self.with_prefix(prefix)),
        }
    }
    /// Returns the keys from `start` to the end of its resource type, in order.
    pub fn seek(self, start: &Key) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        self.span(start, None)
    }
    /// Returns the keys in `start..end`, clipped to the resource type of `start`, in order.
    pub fn span(
        self,
        start: &Key,
        end: Option<&Key>,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        self.range(mvcc::range_bounds(start, end))
    }
    pub(crate) fn range(
        self,
        bounds: mvcc::KeyBounds,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Arc<Record>)> + use<'a> {
        let State { keys, history, .. } = self.state;
        match self.at {
            None => Either::Current(keys.range(bounds)),
            Some(at) => Either::Past(match self.archived() {
                None => Either::Current(PastRange::new(
                    history,
                    history.changed_keys(&bounds, at),
                    keys.range(bounds),
                )),
                Some(window) => Either::Past(window.range(bounds)),
            }),
        }
        .inspect(|(_, record)| step(record.value.len()))
    }
    /// The session, if it is alive.
    #[must_use]
    pub fn session(self, id: SessionId) -> Option<Cow<'a, Arc<Session>>> {
        match self.at {
            None => self.state.sessions.get(id).map(Cow::Borrowed),
            Some(_) => self.get(&session::key(id)).map(stored_session),
        }
    }
    /// Returns the live sessions with IDs above `after`, in ID order.
    pub fn sessions(
        self,
        after: Option<SessionId>,
    ) -> impl DoubleEndedIterator<Item = Cow<'a, Arc<Session>>> + use<'a> {
        let after = after.unwrap_or(SessionId(0));
        let start = session::key(after).extended(&[&[0]]);
        match self.at {
            None => Either::Current(self.state.sessions.after(after).map(Cow::Borrowed)),
            Some(_) => Either::Past(self.seek(&start).map(|(_, record)| stored_session(record))),
        }
        .inspect(|_| step(0))
    }
    /// Returns the keys of all resource types that are attached to a session, in key order.
    pub fn attached(self, id: SessionId) -> impl DoubleEndedIterator<Item = &'a Key> + use<'a> {
        match self.at {
            None => Either::Current(self.state.sessions.attached(id).iter()),
            Some(at) => Either::Past(self.attached_at(id, &[], at).into_iter()),
        }
        .inspect(|_| step(0))
    }
    /// Returns a session's keys that start with `prefix`, which includes the resource type byte, in key order.
    pub fn attached_under(
        self,
        id: SessionId,
        prefix: &[u8],
    ) -> impl DoubleEndedIterator<Item = &'a Key> + use<'a> {
        match self.at {
            None => Either::Current(self.state.sessions.attached_under(id, prefix)),
            Some(at) => Either::Past(self.attached_at(id, prefix, at).into_iter()),
        }
        .inspect(|_| step(0))
    }
    fn attached_at(self, id: SessionId, prefix: &[u8], at: Revision) -> Vec<&'a Key> {
        match self.archived() {
            None => self.state.attached_at(id, prefix, at),
            Some(window) => window.attached(id, prefix),
        }
    }
}

fn stored_session<'a>(record: &Arc<Record>) -> Cow<'a, Arc<Session>> {
    Cow::Owned(Arc::new(Session::decode(&record.value).expect("a stored session must decode")))
}
