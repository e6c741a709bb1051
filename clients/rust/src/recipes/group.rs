//! Groups: joining, listing the members, and dividing work among them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_api as api;
use coracle_api::Value;
use coracle_api::name::answers;
use reqwest::{Method, StatusCode};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::call::{ApiCall, MAX_LONG_POLL};
use crate::escape::escape;
use crate::recipes::claim_handle::ClaimName;
use crate::recipes::rejections::RejectionTracker;
use crate::transport::ROTATION_POLL;
use crate::{Coracle, Error, LossReason, Session, WatchBuilder};

/// A handle to one group. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
pub struct Group {
    client: Coracle,
    name: String,
    path: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Group {
    pub(crate) fn new(client: Coracle, name: &str) -> Self {
        let path = format!("/v1/groups/{}", escape(name.as_bytes()));
        Self { client, name: name.to_owned(), path }
    }

    /// Prepares to join the group as member `id`. Finish with [`Join::start`].
    pub fn join(&self, id: impl Into<String>) -> Join {
        let data = MemberData { payload: Value::untyped(""), progress: None };
        Join { group: self.clone(), id: id.into(), ttl: None, data, give_up_after: Duration::MAX }
    }

    /// Returns the group and its members.
    pub async fn show(&self) -> Result<api::Group, Error> {
        self.client.request_json(ApiCall::get(&self.path)).await
    }

    /// Returns the members with their shares of `slots` slots. The response's `view` uniquely identifies this
    /// assignment.
    pub async fn shares(&self, slots: u64) -> Result<api::Group, Error> {
        self.client.request_json(ApiCall::get(&self.path).query("slots", slots.to_string())).await
    }

    /// Returns one member with its share of `slots` slots. Unlike [`Self::shares`], the response does not grow with the group.
    pub async fn share_of(&self, id: &str, slots: u64) -> Result<api::GroupMember, Error> {
        self.client.request_json(ApiCall::get(self.member_path(id)).query("slots", slots.to_string())).await
    }

    /// Waits until the group has at least `min` members. Returns `None` on timeout. [`Duration::MAX`] waits
    /// indefinitely.
    pub async fn wait_for(&self, min: u64, wait: Duration) -> Result<Option<api::Group>, Error> {
        let end = Instant::now().checked_add(wait);
        loop {
            let left = end.map_or(MAX_LONG_POLL, |end| end.saturating_duration_since(Instant::now()));
            let call =
                ApiCall::get(&self.path).query("min", min.to_string()).waiting(left.min(MAX_LONG_POLL));
            let response = self.client.send(call).await?;
            if response.status != StatusCode::NOT_MODIFIED {
                return response.json().map(Some);
            }
            if end.is_some_and(|end| Instant::now() >= end) {
                return Ok(None);
            }
        }
    }

    /// Removes a member, even one that belongs to another client.
    pub async fn remove(&self, id: &str) -> Result<api::Left, Error> {
        self.client.request_json(ApiCall::write(Method::DELETE, self.member_path(id))).await
    }

    /// Watches members join and leave.
    pub fn watch(&self) -> WatchBuilder<api::Group> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(&self.path))
    }

    fn member_path(&self, id: &str) -> String {
        format!("{}/members/{}", self.path, escape(id.as_bytes()))
    }
}

/// The value and progress that a member publishes.
#[derive(Debug, Clone)]
struct MemberData {
    payload: Value,
    progress: Option<u8>,
}

/// One period of membership. Every update carries its claim name, so no update can re-add a member that was removed.
struct JoinedMember {
    session: Session,
    name: ClaimName,
    /// The revision of the join.
    since: u64,
}

/// A builder for joining a group.
#[derive(Debug, Clone)]
#[must_use = "await start() to join the group"]
pub struct Join {
    group: Group,
    id: String,
    ttl: Option<Duration>,
    data: MemberData,
    give_up_after: Duration,
}

impl Join {
    /// Sets the value that the member publishes, at most 4 KiB.
    pub fn payload(mut self, payload: impl Into<Value>) -> Self {
        self.data.payload = payload.into();
        self
    }

    /// Sets how long the member remains after this process stops renewing it. The server's default is 15 s.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets how long to keep trying to rejoin while credentials from a file are rejected. By default there is no limit.
    /// The member is then [removed](Membership::removed). With other credentials, the first rejection is final.
    pub fn give_up_after(mut self, limit: Duration) -> Self {
        self.give_up_after = limit;
        self
    }

    /// Joins the group with a dedicated session. Until the [`Membership`] is dropped, the member rejoins automatically
    /// whenever that session is lost. It does not rejoin after it is removed explicitly or replaced by another member
    /// with the same ID.
    ///
    /// # Errors
    /// Fails if the initial join fails. See [`Error`].
    pub async fn start(self) -> Result<Membership, Error> {
        let (member, joined) = self.enter(&self.data).await?;
        let shared = Arc::new(MembershipState {
            data: Mutex::new(self.data.clone()),
            accepted: Mutex::new(self.data.payload.clone()),
            changed: Notify::new(),
            joined: watch::Sender::new(Some(joined)),
            session: watch::Sender::new(member.session.clone()),
            removed: watch::Sender::new(None),
        });
        let keeper = tokio::spawn(maintain_membership(self, Arc::clone(&shared), member)).abort_handle();
        Ok(Membership { shared, task: keeper })
    }

    async fn enter(&self, data: &MemberData) -> Result<(JoinedMember, api::Joined), Error> {
        let mut open = self.group.client.session();
        if let Some(ttl) = self.ttl {
            open = open.ttl(ttl);
        }
        let name = ClaimName::generate(&self.group.client);
        let member = JoinedMember { session: open.open().await?, name, since: 0 };
        let joined = self.put(&member, data).await?;
        Ok((JoinedMember { since: joined.revision, ..member }, joined))
    }

    async fn put(&self, member: &JoinedMember, data: &MemberData) -> Result<api::Joined, Error> {
        let call = ApiCall::write(Method::PUT, self.group.member_path(&self.id))
            .query("session", member.session.id().to_string())
            .query_some("progress", data.progress)
            .body(data.payload.bytes.clone(), &data.payload.content_type);
        self.group.client.request_json(member.name.apply_to(call)).await
    }
}

/// A group membership that is kept alive in the background. Dropping it leaves the group on a best-effort basis. Use
/// [`Membership::leave`] to wait for confirmation.
#[derive(Debug)]
pub struct Membership {
    shared: Arc<MembershipState>,
    task: AbortHandle,
}

#[derive(Debug)]
struct MembershipState {
    data: Mutex<MemberData>,
    /// The last value that the server accepted.
    accepted: Mutex<Value>,
    changed: Notify,
    /// The last join response, or `None` while the client is not a member.
    joined: watch::Sender<Option<api::Joined>>,
    session: watch::Sender<Session>,
    /// Why the membership ended permanently.
    removed: watch::Sender<Option<LossReason>>,
}

impl MembershipState {
    fn accept(&self, sent: MemberData, joined: api::Joined) {
        *self.accepted.lock().unwrap_or_else(PoisonError::into_inner) = sent.payload;
        self.joined.send_replace(Some(joined));
    }

    /// Replaces a rejected value with the last accepted one, unless a newer value is waiting. Returns whether it did.
    fn discard(&self, rejected: &Value) -> bool {
        let accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut data = self.data.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = data.payload == *rejected && accepted != *rejected;
        if is_current {
            data.payload = accepted;
        }
        is_current
    }
}

/// Returns whether the server rejected the member's value as malformed or too large.
fn rejects_value(error: &Error) -> bool {
    error.problem().is_some_and(|problem| {
        matches!(problem.status, 400 | 413 | 415)
            && problem.error_code() != api::ErrorCode::IdempotencyKeyExpired
    })
}

impl Membership {
    /// Publishes a new value for this member. It is sent in the background. If the server rejects the value, for
    /// example because it exceeds 4 KiB, the member keeps its last accepted value.
    #[doc(alias("set_payload", "publish"))]
    pub fn say(&self, payload: impl Into<Value>) {
        self.update(|data| data.payload = payload.into());
    }

    /// Reports the member's progress, 0 to 100.
    pub fn report(&self, percent: u8) {
        self.update(|data| data.progress = Some(percent.min(100)));
    }

    fn update(&self, change: impl FnOnce(&mut MemberData)) {
        change(&mut self.shared.data.lock().unwrap_or_else(PoisonError::into_inner));
        self.shared.changed.notify_one();
    }

    /// Returns the last join response, or `None` while the member is rejoining or after it was removed.
    #[must_use]
    pub fn joined(&self) -> Option<api::Joined> {
        self.shared.joined.borrow().clone()
    }

    /// Returns a receiver that is updated whenever the member drops out (`None`) or rejoins. See
    /// [`Membership::removed`] for permanent removal.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Option<api::Joined>> {
        self.shared.joined.subscribe()
    }

    /// Returns the reason if the membership ended because its requests were rejected with 401 or 403.
    #[must_use]
    #[doc(alias = "rejection")]
    pub fn refusal(&self) -> Option<LossReason> {
        self.shared
            .removed
            .borrow()
            .filter(|reason| !matches!(reason, LossReason::Revoked | LossReason::Closed))
    }

    /// Waits until the membership ends permanently: the member was removed or replaced, which is detected within about
    /// a second, or its credentials were [rejected](Membership::refusal).
    pub async fn removed(&self) {
        let mut removed = self.shared.removed.subscribe();
        let mut session = self.shared.session.subscribe();
        loop {
            let _listener = session.borrow_and_update().listen_for_loss();
            // `self` owns both senders, so neither channel can close.
            tokio::select! {
                _ = removed.wait_for(Option::is_some) => return,
                _ = session.changed() => {}
            }
        }
    }

    /// Leaves the group and waits for confirmation.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn leave(self) -> Result<(), Error> {
        self.task.abort();
        let session = self.shared.session.borrow().clone();
        session.close().await
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        // Aborting the task releases its session handle. Dropping the last handle closes the session.
        self.task.abort();
    }
}

/// Publishes the member's updates, and rejoins whenever its session is lost.
async fn maintain_membership(join: Join, shared: Arc<MembershipState>, mut member: JoinedMember) {
    let rotation = &join.group.client.transport.rotation;
    loop {
        let generation = rotation.generation();
        // New credentials may be another principal's, which cannot renew the session. Rejoining at once leaves no gap.
        let rotated = async {
            member.session.refused().await;
            rotation.replaced_after(generation).await;
        };

        let removal = tokio::select! {
            biased;
            () = wait_for_removal(&join, &member) => Some(LossReason::Revoked),
            _ = member.session.wait_for_loss(None) => None,
            () = rotated => None,
            reason = publish_updates(&join, &shared, &member) => Some(reason),
        };

        shared.joined.send_replace(None);
        let next = match removal {
            Some(reason) => Err(reason),
            None => rejoin(&join, &shared).await,
        };
        match next {
            Ok(next) => member = next,
            Err(reason) => {
                shared.removed.send_replace(Some(reason));
                return;
            }
        }
    }
}

/// Publishes updates until a response shows that the member was removed or its credentials are rejected.
async fn publish_updates(join: &Join, shared: &MembershipState, member: &JoinedMember) -> LossReason {
    loop {
        shared.changed.notified().await;
        let data = shared.data.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match join.put(member, &data).await {
            Ok(joined) => shared.accept(data, joined),
            Err(error) if rejects_value(&error) => {
                // The rejected request may also have carried new progress.
                if shared.discard(&data.payload) {
                    shared.changed.notify_one();
                }
            }
            Err(error) if error.error_code() == Some(api::ErrorCode::ClaimEnded) => {
                return LossReason::Revoked;
            }
            Err(error) => {
                // With credentials from a file, the session decides: it either recovers, or is lost and replaced.
                let is_replaceable = join.group.client.transport.has_replaceable_identity();
                let pause = match error.auth_rejection() {
                    Some(reason) if !is_replaceable => return reason,
                    Some(_) => ROTATION_POLL,
                    None => Duration::from_millis(200),
                };
                tokio::time::sleep(error.retry_delay(pause)).await;
                shared.changed.notify_one();
            }
        }
    }
}

/// Waits until this session's member is removed from the group.
async fn wait_for_removal(join: &Join, member: &JoinedMember) {
    let mut losses = member.session.subscribe_losses();
    while let Some(lost) = losses.recv().await {
        // An earlier removal is that of an attempt which the node undid, because its response was not delivered.
        if lost.revision > member.since
            && lost.family == "groups"
            && answers(&join.group.name, &lost.name)
            && lost.item.is_some_and(|id| answers(&join.id, &id))
        {
            return;
        }
    }
    // The session itself was lost, which the caller handles.
    std::future::pending::<()>().await;
}

/// Rejoins with a new session, retrying until that succeeds or a 401 or 403 is final.
async fn rejoin(join: &Join, shared: &MembershipState) -> Result<JoinedMember, LossReason> {
    let mut backoff = Backoff::default();
    let mut rejections = RejectionTracker::new(&join.group.client, join.give_up_after);
    loop {
        let started = Instant::now();
        let data = shared.data.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let error = match join.enter(&data).await {
            Ok((member, joined)) => {
                shared.session.send_replace(member.session.clone());
                shared.accept(data, joined);
                return Ok(member);
            }
            Err(error) => error,
        };

        if matches!(error, Error::Closed { .. }) {
            return Err(LossReason::Closed);
        }
        if rejects_value(&error) {
            shared.discard(&data.payload);
        }
        rejections.check(error.auth_rejection(), started)?;
        tokio::time::sleep(error.retry_delay(backoff.next())).await;
    }
}
