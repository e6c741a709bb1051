//! Sessions: lifetimes for keys and claims. A session lives as long as it is renewed, and everything attached to it
//! ends with it.

mod attached;
mod keep_alive;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use coracle_api::{AttachmentCounts, ErrorCode, Span};
use coracle_raft::node::RenewError;
use coracle_recipes::EventDescription;
use coracle_store::command::{OpenSession, UpdateSession};
use coracle_store::{
    Attach, Cause, ClaimedResource, Epoch, Event, Key, Millis, Operation, Outcome, Revision, Session,
    SessionId, View, session,
};

use crate::auth::ReadFilter;
use crate::error::rejection::{rejection_to_error, session_expired, session_not_found};
use crate::request::renewal_update;
use crate::request::write::AppReply;
use crate::stream::hold::{self, HoldSession, HoldStream};
use crate::{AdmissionSlot, ApiError, App, Caller, generate_session_id};

pub use attached::{AttachedHold, AttachedWait, SessionAttachments, SessionLoss, SessionLosses};
pub use keep_alive::HeldSession;

/// The default TTL of a session.
pub const TTL_DEFAULT: Span = match Span::from_secs(15) {
    Some(span) => span,
    None => panic!("15 seconds is a valid span"),
};

/// Prepares a private session for a single key or claim. Returns the attachment, and the session's ID and TTL.
#[must_use]
pub fn private(epoch: Epoch, ttl: Span) -> (Attach, (SessionId, Span)) {
    let id = generate_session_id(epoch);
    (Attach::Private(OpenSession::new(id, Millis(ttl.as_millis()))), (id, ttl))
}

impl App {
    /// The error for a session that is not alive: it dates from before a restore, or has ended.
    pub(crate) fn session_gone_error(&self, id: SessionId) -> ApiError {
        self.previous_epoch_error(id).unwrap_or_else(|| session_expired(id))
    }

    fn previous_epoch_error(&self, id: SessionId) -> Option<ApiError> {
        self.node
            .read(|store| Some(rejection_to_error(&store.view().check_epoch(id).err()?, store.revision())))
    }
}

/// A session and everything attached to it.
pub struct SessionSnapshot {
    pub session: Arc<Session>,
    pub create_revision: Revision,
    pub attached: SessionAttachments,
    /// The remaining TTL according to the leader. `None` if it was not requested or is unknown.
    pub valid_for: Option<Duration>,
}

/// The result of [`renew`].
pub struct RenewedSession {
    pub valid_for: Duration,
    pub holds: Vec<AttachedHold>,
    pub is_stalled: bool,
    pub lost: SessionLosses,
    /// False if the reported progress may not have been stored.
    pub is_recorded: bool,
}

/// Opens a session. Returns its ID and remaining TTL.
///
/// # Errors
/// An earlier request with this idempotency key opened the session and it was closed, or the write fails.
pub async fn open(
    app: &App,
    caller: Caller,
    open: OpenSession,
) -> Result<AppReply<(SessionId, Span)>, ApiError> {
    let drawn = (open.id, Span::from_millis_saturating(open.ttl.0));
    let done =
        app.write(caller.clone(), Operation::OpenSession(open.clone())).await?.and_then(|outcome| {
            match outcome {
                Outcome::Session(id) => Ok(id),
                other => Err(ApiError::unexpected_outcome(&other)),
            }
        })?;

    if done.replayed
        && app.must_start_over(done.outcome, &ClaimedResource::session(done.outcome), true).await?
    {
        return Box::pin(self::open(app, caller.part(1), open)).await;
    }

    let valid_for = app.grant_validity(&caller, Some(drawn), done.outcome).await;
    Ok(done.map(|id| (id, valid_for)))
}

/// Renews a session, and updates its progress or metadata. Returns its holds, and what it has lost since the revision
/// `after`.
///
/// # Errors
/// The session has ended, or the update is rejected. In the second case the session may still have been renewed.
pub async fn renew(
    app: &App,
    caller: Caller,
    update: UpdateSession,
    after: Revision,
) -> Result<RenewedSession, ApiError> {
    let id = update.id;
    let deadline = caller.deadline;
    let who = caller.principal.clone();

    // A plain renewal is idempotent and bypasses the log. Guards must be checked in the log before the renewal.
    let guarded = !caller.guards.is_empty();
    let has_update = update.progress.is_some() || update.meta.is_some();
    let mut update = (has_update || guarded).then_some((caller, update));
    if guarded && let Some((caller, update)) = update.take() {
        app.write(caller, Operation::UpdateSession(update)).await?;
    }

    // Without guards, renew first, because the update may fail if the log is full or slow. The reported holds must be
    // current even on a lagging node, so it catches up. A leader that renews has already caught up.
    let leads = || app.node.leader() == Some(app.node.id());
    let led = leads();
    let caught_up = async { if led { Ok(()) } else { app.read_barrier(deadline).await } };
    let (renewal, mut caught_up) = tokio::join!(app.node.renew(id, deadline), caught_up);
    if renewal.is_ok() && led && !leads() {
        // Leadership changed, so another node handled the renewal.
        caught_up = app.read_barrier(deadline).await;
    }

    let valid_for = match renewal {
        Ok(valid_for) => valid_for,
        Err(RenewError::Expired) => return Err(app.session_gone_error(id)),
        Err(error) if guarded => return Err(ApiError::from(error).with_unknown_effect()),
        Err(error) => return Err(error.into()),
    };
    caught_up?;

    let is_recorded = match update {
        Some((caller, update)) => Box::pin(record_update(app, caller, update, valid_for)).await?,
        None => true,
    };

    Ok(app.node.read(|store| RenewedSession {
        valid_for,
        holds: attached::holds(store.view(), id),
        is_stalled: store.session(id).is_some_and(|session| session.stalled.is_some()),
        lost: attached::lost(store, &who, id, after),
        is_recorded,
    }))
}

/// Writes a renewal's update. Returns false if it may not have been stored. It is written even if it equals the stored
/// one, because an earlier update may still be pending.
async fn record_update(
    app: &App,
    caller: Caller,
    update: UpdateSession,
    valid_for: Duration,
) -> Result<bool, ApiError> {
    let stored = app.node.read(|store| store.session(update.id).cloned());
    let stored = stored.ok_or_else(|| app.session_gone_error(update.id))?;
    let has_new_meta = update.meta.as_ref().is_some_and(|meta| *meta != stored.meta);

    let deadline = caller.deadline;
    let write = async {
        let AppReply { revision, .. } = app.write(caller, Operation::UpdateSession(update)).await?;
        Ok(app.node.wait_revision(revision, deadline).await?)
    };

    if has_new_meta {
        renewal_update::required(write).await.map(|()| true)
    } else {
        renewal_update::optional(valid_for, write).await
    }
}

/// Keeps a session alive as long as the client stays connected, and reports what it has lost since the revision
/// `after`.
///
/// # Errors
/// The session has ended, or the leader cannot be reached.
pub async fn hold(
    app: &App,
    caller: Caller,
    id: SessionId,
    after: Option<Revision>,
    expire_at_once: bool,
    slot: AdmissionSlot,
) -> Result<AppReply<HoldStream<HeldSession>>, ApiError> {
    // The session may have been opened through another node a moment ago.
    app.read_barrier(caller.deadline).await?;
    let ttl = app.node.renew(id, caller.deadline).await.map_err(|error| match error {
        RenewError::Expired => app.session_gone_error(id),
        error @ RenewError::Unavailable(_) => error.into(),
    })?;

    let now = app.revision();
    let revision = after.map_or(now, |after| after.min(now));
    let opened = HoldSession { session: id, replayed: false, wait: None };
    let kept = HeldSession::session(app, id, revision);
    let stream = HoldStream::open(
        app,
        &caller,
        hold::HoldOptions { ttl: ttl.into(), expire_at_once },
        opened,
        slot,
        kept,
    )
    .await?;
    Ok(AppReply { revision, replayed: false, outcome: stream })
}

/// Closes a session. Returns what it released.
///
/// # Errors
/// There is no such session.
pub async fn close(
    app: &App,
    caller: Caller,
    id: SessionId,
) -> Result<AppReply<Vec<EventDescription>>, ApiError> {
    let deadline = caller.deadline;
    let done = match app.write(caller, Operation::CloseSession(id)).await {
        Err(error) if error.code == ErrorCode::SessionExpired => {
            return Err(session_not_found(&id.to_string()));
        }
        done => done?,
    };

    let revision = done.revision;
    // The names are in the entry's events, which this node may not have applied yet.
    let known = app.node.wait_revision(revision, deadline).await.is_ok();
    let change = if known { app.change_at(revision).await } else { None };

    done.and_then(|outcome| {
        let Outcome::Closed(keys) = outcome else { return Err(ApiError::unexpected_outcome(&outcome)) };
        Ok(match change {
            Some(change) => {
                let own = change.events.iter().filter(|event| keys.contains(&event.key));
                own.filter_map(attached::released).collect()
            }
            None => keys.iter().filter_map(|key| attached::released(&deletion_event(key))).collect(),
        })
    })
}

fn deletion_event(key: &Key) -> Event {
    Event { key: key.clone(), record: None, previous: None, cause: Cause::SessionClosed }
}

/// Reads a session.
///
/// # Errors
/// `session_expired` if the history shows that it has ended, otherwise `session_not_found` or `epoch_changed`.
pub async fn read(app: &App, id: SessionId) -> Result<(SessionSnapshot, Revision), ApiError> {
    let (snapshot, revision) = app.node.read(|store| {
        (store.session(id).map(|session| SessionSnapshot::of(store.view(), session)), store.revision())
    });
    let was = snapshot.is_some() || app.removal_event(&[&session::key(id)], revision).await.is_some();
    match snapshot {
        Some(mut snapshot) => {
            fill_in(app, std::slice::from_mut(&mut snapshot), revision).await?;
            Ok((snapshot, revision))
        }
        // The history shows that the session existed, which is more precise than "not found".
        None if was => Err(session_expired(id).at_revision(revision)),
        None => Err(app.previous_epoch_error(id).unwrap_or_else(|| session_not_found(&id.to_string()))),
    }
}

/// Adds what listings omit while they hold the state lock: wait queue positions, and each session's remaining TTL.
///
/// # Errors
/// This node cannot read the history since that revision.
pub async fn fill_in(app: &App, sessions: &mut [SessionSnapshot], at: Revision) -> Result<(), ApiError> {
    app.count_positions(at, sessions.iter_mut().flat_map(|snapshot| &mut snapshot.attached.waits).collect())
        .await?;
    let ids: Vec<_> = sessions.iter().map(|snapshot| snapshot.session.id).collect();
    for (snapshot, left) in sessions.iter_mut().zip(app.remaining_ttls(&ids).await) {
        snapshot.valid_for = left;
    }
    Ok(())
}

/// Returns the sessions whose IDs start with `prefix` and sort after `after`. IDs sort the same as text and as numbers.
pub(crate) fn with_prefix<'a>(
    view: View<'a>,
    prefix: &str,
    after: Option<&str>,
) -> impl Iterator<Item = Cow<'a, Arc<Session>>> + use<'a> {
    let is_valid = prefix.len() <= 16 && prefix.bytes().all(|digit| digit.is_ascii_hexdigit());
    let bound = |padded: String| u64::from_str_radix(&padded, 16).ok().filter(|_| is_valid);
    let first = bound(format!("{prefix:0<16}"));
    let last = bound(format!("{prefix:f<16}"));
    let before = first.and_then(|first| first.checked_sub(1)).map(SessionId);
    let start = after.and_then(|after| after.parse().ok()).max(before);
    view.sessions(start).take_while(move |it| last.is_some_and(|last| it.id.0 <= last))
}

/// Lists up to `limit` visible session IDs that start with `prefix` and sort after `after`.
#[must_use]
pub fn ids(
    view: View<'_>,
    filter: &ReadFilter,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> Vec<String> {
    let visible = with_prefix(view, prefix, after).filter(|it| filter.allows_session(view, it));
    visible.map(|it| it.id.to_string()).take(limit).collect()
}

/// Returns whether two thirds of a session's TTL have passed without a renewal. It prefers the leader's `valid_for`,
/// because the log records a missed renewal late, and the next renewal later still.
#[must_use]
pub fn is_suspect(session: &Session, valid_for: Option<Duration>) -> bool {
    valid_for.map_or(session.suspect.is_some(), |left| left <= Duration::from_millis(session.ttl.0) / 3)
}

impl SessionSnapshot {
    fn of(view: View<'_>, session: &Arc<Session>) -> Self {
        Self { attached: attached::attached(view, session.id), ..Self::without_attachments(view, session) }
    }

    fn without_attachments(view: View<'_>, session: &Arc<Session>) -> Self {
        let record = view.get(&session::key(session.id));
        Self {
            session: session.clone(),
            create_revision: record.map_or(Revision(0), |record| record.create_revision),
            attached: SessionAttachments::default(),
            valid_for: None,
        }
    }

    /// Reads a session by its hexadecimal ID, without the fields that [`fill_in`] adds.
    #[must_use]
    pub fn by_id(view: View<'_>, id: &str) -> Option<Self> {
        Some(Self::of(view, &*view.session(SessionId(u64::from_str_radix(id, 16).ok()?))?))
    }

    /// Like [`Self::by_id`], but counts what is attached to the session instead of listing it.
    #[must_use]
    pub fn brief_by_id(view: View<'_>, id: &str) -> Option<(Self, AttachmentCounts)> {
        let session = view.session(id.parse().ok()?)?;
        Some((Self::without_attachments(view, &session), attached::counts(view, session.id)))
    }
}

#[cfg(test)]
mod tests {
    use coracle_store::command::OnExpire;
    use coracle_store::{Principal, Timestamp};

    use super::*;

    #[test]
    fn a_session_is_suspect_from_exactly_two_thirds_of_its_ttl() {
        let session = Session {
            id: SessionId(1),
            ttl: Millis(3_000),
            name: "".into(),
            meta: "".into(),
            on_expire: OnExpire::Delete,
            owner: Principal("anonymous".into()),
            opened: Timestamp(0),
            generation: 1,
            progress: None,
            note: None,
            private: false,
            lock_delay: None,
            stall_after: None,
            progressed_at: None,
            stalled: None,
            suspect: None,
        };
        let is_suspect_with = |left_ms| is_suspect(&session, Some(Duration::from_millis(left_ms)));
        assert_eq!([1_001, 1_000, 999].map(is_suspect_with), [false, true, true]);
    }
}
