//! A client's one stream of changes to its sessions, for the callers that wait for a loss (ADR 0065).
//!
//! It only brings renewals forward, and they decide what was lost. A channel that fails or lags therefore costs time, but
//! no safety.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use coracle_api::SessionId;
use futures::stream::{self, BoxStream, StreamExt};
use serde::de::IgnoredAny;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use super::KeepAliveState;
use crate::call::ApiCall;
use crate::transport::ROTATION_POLL;
use crate::{ChangesUpdate, Coracle, Error, WatchBuilder, WatchUpdate};

/// How long a caller waits for a loss before that causes any request, so that a short hold causes none.
const JOIN_DELAY: Duration = Duration::from_millis(500);
/// Paces the frames of the channel, and the renewals that it brings forward.
const INTERVAL: Duration = Duration::from_millis(250);
/// The most renewals per interval of sessions that only may have changed.
const MAX_DOUBTFUL_RENEWALS: usize = 5;

/// Counts one caller as waiting for a loss, until it is dropped.
pub(crate) struct LossListener(watch::Sender<usize>);

impl LossListener {
    pub(super) fn new(count: &watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count.clone())
    }
}

impl Drop for LossListener {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// Keeps the session in its client's channel whenever a caller waits for a loss.
pub(super) async fn listen(session: &Arc<KeepAliveState>) {
    let mut listeners = session.listeners.subscribe();
    let mut membership = None;
    while listeners.wait_for(|count| (*count > 0) != membership.is_some()).await.is_ok() {
        // Leaving is delayed too, because a `select!` in a loop creates a new listener on each iteration.
        tokio::time::sleep(JOIN_DELAY).await;
        let is_wanted = *listeners.borrow() > 0;
        membership = is_wanted.then(|| membership.take().unwrap_or_else(|| Membership::new(session)));
    }
}

#[derive(Debug, Default)]
pub(crate) struct LossChannel(Mutex<ChannelState>);

#[derive(Debug, Default)]
struct ChannelState {
    /// The members by session ID. Several handles can renew one session.
    members: HashMap<SessionId, Vec<Member>>,
    /// Alive while a task reads the stream.
    reader: Weak<()>,
    /// The revision up to which the stream has reported changes, once it has started.
    position: Option<u64>,
}

#[derive(Debug)]
struct Member {
    session: Weak<KeepAliveState>,
    /// A revision at which the session has changed, or 0.
    changed: u64,
    /// A revision up to which it may have changed unnoticed, or 0.
    doubtful: u64,
}

struct Membership(Arc<KeepAliveState>);

impl Membership {
    fn new(session: &Arc<KeepAliveState>) -> Self {
        let mut state = session.client.loss_channel.state();
        let member =
            Member { session: Arc::downgrade(session), changed: 0, doubtful: state.position.unwrap_or(0) };
        state.members.entry(session.id).or_default().push(member);
        let reader = state.reader.upgrade().is_none().then(|| Arc::new(()));
        if let Some(reader) = reader {
            state.reader = Arc::downgrade(&reader);
            drop(state);
            tokio::spawn(read_changes(session.client.clone(), reader));
        }
        Self(Arc::clone(session))
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut state = self.0.client.loss_channel.state();
        let Some(members) = state.members.get_mut(&self.0.id) else { return };
        members.retain(|member| member.session.as_ptr() != Arc::as_ptr(&self.0));
        if members.is_empty() {
            state.members.remove(&self.0.id);
        }
    }
}

/// The sessions that a stream covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// The watch of one session costs the node nothing while other sessions change.
    One(SessionId),
    All,
}

/// What a frame reports up to a revision.
struct Report {
    revision: u64,
    changed: Vec<SessionId>,
    may_be_incomplete: bool,
}

impl Report {
    fn unchanged(revision: u64) -> Self {
        Self { revision, changed: Vec::new(), may_be_incomplete: false }
    }

    /// The revisions after a gap can be those of another cluster.
    fn gap() -> Self {
        Self { may_be_incomplete: true, ..Self::unchanged(u64::MAX) }
    }
}

/// Keeps a stream open that covers all members, until none is left.
async fn read_changes(client: Coracle, _reader: Arc<()>) {
    let channel = &client.loss_channel;
    let mut scope = None;
    let mut reports = stream::pending().boxed();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                let Some(needed) = channel.renew_changed() else { return };
                // A client that once had several sessions is likely to have them again.
                if scope != Some(needed) && scope != Some(Scope::All) {
                    channel.state().position = None;
                    scope = Some(needed);
                    reports = open(&client, needed);
                }
            }
            Some(report) = reports.next() => match report {
                Ok(report) => channel.mark(&report),
                Err(error) => {
                    channel.mark(&Report::gap());
                    reports = reopen(&client, scope, &error);
                }
            },
        }
    }
}

type Reports = BoxStream<'static, Result<Report, Error>>;

fn open(client: &Coracle, scope: Scope) -> Reports {
    let Scope::One(id) = scope else {
        let changes = client.changes().families(&["sessions"]).interval(INTERVAL).from_now();
        return changes.filter_map(async |update| update.map(report_of_changes).transpose()).boxed();
    };
    let watch = WatchBuilder::<IgnoredAny>::new(client.clone(), ApiCall::get(format!("/v1/sessions/{id}")));
    let report = move |update| match update {
        WatchUpdate::Synced { revision } | WatchUpdate::Progress { revision } => {
            Some(Report::unchanged(revision))
        }
        WatchUpdate::Change { revision, .. } => {
            Some(Report { changed: vec![id], ..Report::unchanged(revision) })
        }
        WatchUpdate::Gap { .. } => Some(Report::gap()),
        _ => None,
    };
    watch.start_now().filter_map(move |update| std::future::ready(update.map(report).transpose())).boxed()
}

fn report_of_changes(update: ChangesUpdate) -> Option<Report> {
    match update {
        ChangesUpdate::Synced { revision } | ChangesUpdate::Progress { revision } => {
            Some(Report::unchanged(revision))
        }
        ChangesUpdate::Changed { revision, changes } => Some(Report {
            revision,
            changed: changes.iter().flat_map(|it| &it.names).filter_map(|id| id.parse().ok()).collect(),
            may_be_incomplete: changes.iter().any(|it| it.many),
        }),
        ChangesUpdate::Gap { .. } => Some(Report::gap()),
        ChangesUpdate::Reconnecting { .. } => None,
    }
}

/// Returns what follows a stream that has failed: another attempt, or nothing if the server rejects it permanently.
fn reopen(client: &Coracle, scope: Option<Scope>, error: &Error) -> Reports {
    let may_pass = error.is_temporary()
        || error.retry_after().is_some()
        || (error.auth_rejection().is_some() && client.transport.has_replaceable_identity());
    if let Some(scope) = scope.filter(|_| may_pass) {
        let pause = error.retry_delay(ROTATION_POLL);
        let reports = open(client, scope);
        return stream::once(tokio::time::sleep(pause)).filter_map(async |()| None).chain(reports).boxed();
    }
    if !matches!(error, Error::Closed { .. }) && !super::is_gone(error) {
        tracing::warn!(%error, "sessions cannot be watched, so only their renewals detect a loss");
    }
    stream::pending().boxed()
}

impl LossChannel {
    fn state(&self) -> MutexGuard<'_, ChannelState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mark(&self, report: &Report) {
        let mut state = self.state();
        // A stream says nothing about the time before it started.
        if report.may_be_incomplete || state.position.is_none() {
            for member in state.members.values_mut().flatten() {
                member.doubtful = member.doubtful.max(report.revision);
            }
        }
        for id in &report.changed {
            for member in state.members.get_mut(id).into_iter().flatten() {
                member.changed = report.revision;
            }
        }
        state.position = Some(report.revision).filter(|revision| *revision < u64::MAX);
    }

    /// Renews the sessions whose last renewal precedes a change. Returns the scope that the stream needs, or `None` to
    /// end the reader.
    fn renew_changed(&self) -> Option<Scope> {
        let mut state = self.state();
        let mut doubtful_renewals = 0;
        for member in state.members.values_mut().flatten().filter(|it| it.changed > 0 || it.doubtful > 0) {
            let Some(session) = member.session.upgrade() else { continue };
            let known = session.status.borrow().losses_revision.unwrap_or(0);
            if member.changed > known {
                session.renew_now.notify_one();
            } else if member.doubtful > known {
                if doubtful_renewals == MAX_DOUBTFUL_RENEWALS {
                    continue;
                }
                doubtful_renewals += 1;
                session.renew_now.notify_one();
            }
            member.changed = 0;
            member.doubtful = 0;
        }

        let mut ids = state.members.keys();
        match (ids.next(), ids.next()) {
            (Some(id), None) => Some(Scope::One(*id)),
            (Some(_), Some(_)) => Some(Scope::All),
            (None, _) => {
                *state = ChannelState::default();
                None
            }
        }
    }
}
