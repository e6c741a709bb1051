//! Streams the changes to a client's own sessions, for the callers that wait for a loss
//! (`docs/internals/design/clients.md`).
//!
//! It only brings renewals forward, and they decide what was lost. A channel that fails or lags therefore costs time, but
//! no safety.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use coracle_api::SessionId;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::KeepAliveState;
use crate::transport::ROTATION_POLL;
use crate::{ChangesUpdate, Coracle, Error};

/// How long a caller waits for a loss before that causes any request, so that a short hold causes none.
const JOIN_DELAY: Duration = Duration::from_millis(500);
/// Paces the frames of the channel, and the renewals that it brings forward.
const INTERVAL: Duration = Duration::from_millis(250);
/// The most sessions that the server accepts for one stream.
const MAX_MEMBERS: usize = 200;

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
pub(crate) struct LossChannels(Mutex<Vec<Arc<LossChannel>>>);

/// The sessions that share one stream.
#[derive(Debug, Default)]
struct LossChannel(Mutex<ChannelState>);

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
    /// A revision up to which the session may have changed, or 0.
    changed: u64,
    /// Whether the current stream was opened for it.
    is_covered: bool,
}

struct Membership {
    session: Arc<KeepAliveState>,
    channel: Arc<LossChannel>,
}

impl Membership {
    fn new(session: &Arc<KeepAliveState>) -> Self {
        let mut channels = session.client.loss_channels.0.lock().unwrap_or_else(PoisonError::into_inner);
        let with_room = channels.iter().find(|it| it.state().members.len() < MAX_MEMBERS).cloned();
        let channel = with_room.unwrap_or_else(|| {
            let channel = Arc::<LossChannel>::default();
            channels.push(Arc::clone(&channel));
            channel
        });

        let mut state = channel.state();
        let member = Member { session: Arc::downgrade(session), changed: 0, is_covered: false };
        state.members.entry(session.id).or_default().push(member);
        let reader = state.reader.upgrade().is_none().then(|| Arc::new(()));
        if let Some(reader) = &reader {
            state.reader = Arc::downgrade(reader);
        }
        drop(state);

        if let Some(reader) = reader {
            tokio::spawn(read_changes(session.client.clone(), Arc::clone(&channel), reader));
        }
        Self { session: Arc::clone(session), channel }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut state = self.channel.state();
        let Some(members) = state.members.get_mut(&self.session.id) else { return };
        members.retain(|member| member.session.as_ptr() != Arc::as_ptr(&self.session));
        if members.is_empty() {
            state.members.remove(&self.session.id);
        }
    }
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
async fn read_changes(client: Coracle, channel: Arc<LossChannel>, _reader: Arc<()>) {
    let mut scope = Vec::new();
    let mut first_report: Option<Instant> = None;
    let mut reports = stream::pending().boxed();
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            biased;
            _ = ticks.tick() => {
                if !channel.renew_changed() {
                    return;
                }
                // A steady flow of new sessions must not replace each stream before it has reported anything.
                let may_replace = scope.len() < 2 || first_report.is_some_and(|at| at.elapsed() >= JOIN_DELAY);
                if may_replace && let Some(needed) = channel.cover_new_members() {
                    scope = needed;
                    first_report = None;
                    reports = open(&client, &scope, channel.state().position);
                }
            }
            Some(report) = reports.next() => match report {
                Ok(report) => {
                    first_report.get_or_insert_with(Instant::now);
                    channel.mark(&report);
                }
                Err(error) => {
                    channel.mark(&Report::gap());
                    reports = reopen(&client, &scope, &error);
                }
            },
        }
    }
}

type Reports = BoxStream<'static, Result<Report, Error>>;

fn open(client: &Coracle, scope: &[SessionId], after: Option<u64>) -> Reports {
    let changes = client.changes().families(&["sessions"]).sessions(scope).interval(INTERVAL).start(after);
    changes.filter_map(async |update| update.map(report_of_changes).transpose()).boxed()
}

fn report_of_changes(update: ChangesUpdate) -> Option<Report> {
    match update {
        ChangesUpdate::Synced { revision } | ChangesUpdate::Progress { revision } => {
            Some(Report::unchanged(revision))
        }
        ChangesUpdate::Changed { revision, changes } => Some(Report {
            revision,
            changed: changes.iter().flat_map(|it| &it.names).filter_map(|id| id.parse().ok()).collect(),
            may_be_incomplete: false,
        }),
        ChangesUpdate::Gap { .. } => Some(Report::gap()),
        ChangesUpdate::Reconnecting { .. } => None,
    }
}

/// Returns what follows a stream that has failed: another attempt, or nothing if the server rejects it permanently.
fn reopen(client: &Coracle, scope: &[SessionId], error: &Error) -> Reports {
    let may_pass = error.is_temporary()
        || error.retry_after().is_some()
        || (error.auth_rejection().is_some() && client.transport.has_replaceable_identity());
    if may_pass {
        let pause = error.retry_delay(ROTATION_POLL);
        let reports = open(client, scope, None);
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
                member.changed = member.changed.max(report.revision);
            }
        }
        for id in &report.changed {
            for member in state.members.get_mut(id).into_iter().flatten() {
                member.changed = member.changed.max(report.revision);
            }
        }
        state.position = Some(report.revision).filter(|revision| *revision < u64::MAX);
    }

    /// Returns the sessions for a new stream, if the current one lacks a member.
    fn cover_new_members(&self) -> Option<Vec<SessionId>> {
        let mut state = self.state();
        let position = state.position.unwrap_or(0);
        let mut has_new = false;
        for member in state.members.values_mut().flatten().filter(|it| !it.is_covered) {
            member.is_covered = true;
            member.changed = member.changed.max(position);
            has_new = true;
        }
        has_new.then(|| state.members.keys().copied().collect())
    }

    /// Renews the sessions whose last renewal precedes a change. Returns false to end the reader.
    fn renew_changed(&self) -> bool {
        let mut state = self.state();
        for member in state.members.values_mut().flatten().filter(|it| it.changed > 0) {
            let Some(session) = member.session.upgrade() else { continue };
            let known = session.status.borrow().losses_revision.unwrap_or(0);
            if member.changed > known {
                session.renew_now.notify_one();
            }
            member.changed = 0;
        }

        if state.members.is_empty() {
            *state = ChannelState::default();
        }
        !state.members.is_empty()
    }
}
