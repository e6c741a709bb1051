//! Groups: joining, listing the members, and dividing work among them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coracle_api as api;
use coracle_api::Value;
use coracle_api::name::answers;
use reqwest::{Method, StatusCode};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use crate::backoff::Backoff;
use crate::call::Call;
use crate::escape::escape;
use crate::healing::Rejections;
use crate::lock::STEP;
use crate::ticket::Name;
use crate::transport::POLL;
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
        let said = Said { payload: Value::untyped(""), progress: None };
        Join { group: self.clone(), id: id.into(), ttl: None, said, give_up_after: Duration::MAX }
    }

    /// Returns the group and its members.
    pub async fn show(&self) -> Result<api::Group, Error> {
        self.client.ask(Call::get(&self.path)).await
    }

    /// Returns the members with their shares of `slots` slots. The response's `view` uniquely identifies this
    /// assignment.
    pub async fn shares(&self, slots: u64) -> Result<api::Group, Error> {
        self.client.ask(Call::get(&self.path).query("slots", slots.to_string())).await
    }

    /// Waits until the group has at least `min` members. Returns `None` on timeout. [`Duration::MAX`] waits
    /// indefinitely.
    pub async fn wait_for(&self, min: u64, wait: Duration) -> Result<Option<api::Group>, Error> {
        let end = Instant::now().checked_add(wait);
        loop {
            let left = end.map_or(STEP, |end| end.saturating_duration_since(Instant::now()));
            let call = Call::get(&self.path).query("min", min.to_string()).waiting(left.min(STEP));
            let answer = self.client.send(call).await?;
            if answer.status != StatusCode::NOT_MODIFIED {
                return answer.json().map(Some);
            }
            if end.is_some_and(|end| Instant::now() >= end) {
                return Ok(None);
            }
        }
    }

    /// Removes a member, even one that belongs to another client.
    pub async fn remove(&self, id: &str) -> Result<api::Left, Error> {
        self.client.ask(Call::change(Method::DELETE, self.member(id))).await
    }

    /// Watches members join and leave.
    pub fn watch(&self) -> WatchBuilder<api::Group> {
        WatchBuilder::new(self.client.clone(), Call::get(&self.path))
    }

    fn member(&self, id: &str) -> String {
        format!("{}/members/{}", self.path, escape(id.as_bytes()))
    }
}

/// The value and progress that a member publishes.
#[derive(Debug, Clone)]
struct Said {
    payload: Value,
    progress: Option<u8>,
}

/// One period of membership. Every update carries its claim name, so no update can re-add a member that was removed.
struct Member {
    session: Session,
    name: Name,
}

/// A builder for joining a group.
#[derive(Debug, Clone)]
#[must_use = "await start() to join the group"]
pub struct Join {
    group: Group,
    id: String,
    ttl: Option<Duration>,
    said: Said,
    give_up_after: Duration,
}

impl Join {
    /// Sets the value that the member publishes, at most 4 KiB.
    pub fn payload(mut self, payload: impl Into<Value>) -> Self {
        self.said.payload = payload.into();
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
        let (member, joined) = self.enter(&self.said).await?;
        let shared = Arc::new(Shared {
            said: Mutex::new(self.said.clone()),
            changed: Notify::new(),
            joined: watch::Sender::new(Some(joined)),
            session: watch::Sender::new(member.session.clone()),
            removed: watch::Sender::new(None),
        });
        let keeper = tokio::spawn(keep(self, Arc::clone(&shared), member)).abort_handle();
        Ok(Membership { shared, keeper })
    }

    async fn enter(&self, said: &Said) -> Result<(Member, api::Joined), Error> {
        let mut open = self.group.client.session().name(format!("member {}", self.id));
        if let Some(ttl) = self.ttl {
            open = open.ttl(ttl);
        }
        let member = Member { session: open.open().await?, name: Name::draw(&self.group.client) };
        let joined = self.put(&member, said).await?;
        Ok((member, joined))
    }

    async fn put(&self, member: &Member, said: &Said) -> Result<api::Joined, Error> {
        let call = Call::change(Method::PUT, self.group.member(&self.id))
            .query("session", member.session.id().to_string())
            .query_some("progress", said.progress)
            .body(said.payload.bytes.clone(), &said.payload.content_type);
        self.group.client.ask(member.name.on(call)).await
    }
}

/// A group membership that is kept alive in the background. Dropping it leaves the group on a best-effort basis. Use
/// [`Membership::leave`] to wait for confirmation.
#[derive(Debug)]
pub struct Membership {
    shared: Arc<Shared>,
    keeper: AbortHandle,
}

#[derive(Debug)]
struct Shared {
    said: Mutex<Said>,
    changed: Notify,
    /// The last join response, or `None` while the client is not a member.
    joined: watch::Sender<Option<api::Joined>>,
    session: watch::Sender<Session>,
    /// Why the membership ended permanently.
    removed: watch::Sender<Option<LossReason>>,
}

impl Membership {
    /// Publishes a new value for this member. It is sent in the background.
    #[doc(alias("set_payload", "publish"))]
    pub fn say(&self, payload: impl Into<Value>) {
        self.update(|said| said.payload = payload.into());
    }

    /// Reports the member's progress, 0 to 100.
    pub fn report(&self, percent: u8) {
        self.update(|said| said.progress = Some(percent.min(100)));
    }

    fn update(&self, change: impl FnOnce(&mut Said)) {
        change(&mut self.shared.said.lock().unwrap_or_else(PoisonError::into_inner));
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
        self.shared.removed.borrow().filter(|reason| *reason != LossReason::Revoked)
    }

    /// Waits until the membership ends permanently: the member was removed or replaced, which is detected within about
    /// a second, or its credentials were [rejected](Membership::refusal).
    pub async fn removed(&self) {
        let mut removed = self.shared.removed.subscribe();
        let mut session = self.shared.session.subscribe();
        loop {
            let _listener = session.borrow_and_update().listen();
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
        self.keeper.abort();
        let session = self.shared.session.borrow().clone();
        session.close().await
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        // Aborting the task releases its session handle. Dropping the last handle closes the session.
        self.keeper.abort();
    }
}

/// Publishes the member's updates, and rejoins whenever its session is lost.
async fn keep(join: Join, shared: Arc<Shared>, mut member: Member) {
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
            () = taken_out(&join, &member.session) => Some(LossReason::Revoked),
            _ = member.session.loss_of(None) => None,
            () = rotated => None,
            reason = say_news(&join, &shared, &member) => Some(reason),
        };
        shared.joined.send_replace(None);
        let next = match removal {
            Some(reason) => Err(reason),
            None => again(&join, &shared).await,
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
async fn say_news(join: &Join, shared: &Shared, member: &Member) -> LossReason {
    loop {
        shared.changed.notified().await;
        let said = shared.said.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match join.put(member, &said).await {
            Ok(joined) => drop(shared.joined.send_replace(Some(joined))),
            Err(error) if error.code() == Some(api::Code::ClaimEnded) => return LossReason::Revoked,
            Err(error) => {
                // With credentials from a file, the session decides: it either recovers, or is lost and replaced.
                let is_replaceable = join.group.client.transport.has_replaceable_identity();
                let pause = match error.refusal() {
                    Some(reason) if !is_replaceable => return reason,
                    Some(_) => POLL,
                    None => Duration::from_millis(200),
                };
                tokio::time::sleep(error.pause(pause)).await;
                shared.changed.notify_one();
            }
        }
    }
}

/// Waits until this session's member is removed from the group.
async fn taken_out(join: &Join, session: &Session) {
    let mut losses = session.told_losses();
    while let Some(lost) = losses.recv().await {
        if lost.family == "groups"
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
async fn again(join: &Join, shared: &Shared) -> Result<Member, LossReason> {
    let mut backoff = Backoff::default();
    let mut rejections = Rejections::new(&join.group.client, join.give_up_after);
    loop {
        let started = Instant::now();
        let said = shared.said.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let error = match join.enter(&said).await {
            Ok((member, joined)) => {
                shared.session.send_replace(member.session.clone());
                shared.joined.send_replace(Some(joined));
                return Ok(member);
            }
            Err(error) => error,
        };
        rejections.check(error.refusal(), started)?;
        tokio::time::sleep(error.pause(backoff.next())).await;
    }
}
