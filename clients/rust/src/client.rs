//! The client itself: endpoints, settings, one method for each family.

mod builder;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::auth::Secret;
use coracle_api::{self as api, Event, Limits, TraceParent, Version};
use serde::de::DeserializeOwned;

use crate::call::Call;
use crate::errand::{LastCalls, UnderWay};
use crate::lock::{Claim, LOCKS};
use crate::semaphore::SEMAPHORES;
use crate::transport::{Answer, Credentials, ENDLESS, Shared, Source, Transport};
use crate::{
    Acquire, All, Auth, Barrier, Campaign, ClusterApi, Counter, Elections, Error, FencedResource, Group, Kv,
    Latch, Locks, OpenSession, Queue, Semaphores, Service, Services, Sessions, TlsOptions, Topic, TxnBuilder,
    WatchBuilder,
};

/// A client of one cluster. Cheap to clone; all clones share connections and the endpoint in use.
#[derive(Debug, Clone)]
pub struct Coracle {
    pub(crate) transport: Shared,
    pub(crate) under_way: Arc<UnderWay>,
    pub(crate) last_calls: Arc<LastCalls>,
    deadline: Duration,
    trace: Option<TraceParent>,
}

/// Settings of a client.
#[derive(Debug, Clone)]
pub struct Builder {
    endpoints: Vec<String>,
    tls: TlsOptions,
    source: Option<Source>,
    deadline: Duration,
    attempt_timeout: Duration,
    fail_fast: bool,
    on_waiting: Option<fn(&str)>,
    on_rejected: Option<fn(&str)>,
    on_token_expiry: Option<fn(coracle_api::Instant)>,
    show_only: bool,
    stale: bool,
}

impl Coracle {
    /// A client of the cluster that these base URLs (`http://host:port`) belong to, once one of them has
    /// answered.
    ///
    /// # Errors
    /// A URL is malformed, or no node answers within 30 s. [`Builder::fail_fast`] does not wait for one to start.
    pub async fn connect<I>(endpoints: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let client = Self::builder().endpoints(endpoints).build()?;
        client.version().await?;
        Ok(client)
    }

    /// A client with other settings than the defaults; it does not connect before it is used.
    #[must_use]
    pub fn builder() -> Builder {
        Builder {
            endpoints: Vec::new(),
            tls: TlsOptions::default(),
            source: None,
            deadline: Duration::from_secs(30),
            attempt_timeout: Duration::from_secs(6),
            fail_fast: false,
            on_waiting: None,
            on_rejected: None,
            on_token_expiry: None,
            show_only: false,
            stale: false,
        }
    }

    /// The same client with another deadline for each call, retries included. Waits come on top.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline: deadline.min(ENDLESS), ..self.clone() }
    }

    /// The same client, whose calls and streams belong to this trace. Renewals in the background do not.
    #[must_use]
    pub fn with_traceparent(&self, trace: TraceParent) -> Self {
        Self { trace: Some(trace), ..self.clone() }
    }

    /// A client of the same cluster, with the same settings, that shows this token.
    ///
    /// # Errors
    /// No header can carry it.
    pub fn with_token(&self, token: &Secret) -> Result<Self, Error> {
        let credentials = Some(Arc::new(Credentials::new(Source::Token(token.clone()))?));
        let transport =
            Transport { credentials, contact: self.transport.contact.copy(), ..self.transport.apart() };
        Ok(Self {
            transport: Arc::new(transport),
            under_way: Arc::default(),
            last_calls: Arc::default(),
            ..*self
        })
    }

    /// Base URL of the endpoint in use.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        self.transport.routes.endpoint(self.transport.routes.in_use())
    }

    /// The cluster that this client uses. `None` before the first response, and with servers up to version 0.1.1.
    #[must_use]
    pub fn cluster_identity(&self) -> Option<coracle_api::ClusterIdentity> {
        self.transport.affinity.chosen()
    }

    /// Keys and values.
    #[must_use]
    pub fn kv(&self) -> Kv {
        Kv::new(self.clone())
    }

    /// A transaction, to be filled and sent.
    pub fn txn(&self) -> TxnBuilder {
        TxnBuilder::new(self.clone())
    }

    /// A session to be opened; it is renewed in the background.
    pub fn session(&self) -> OpenSession {
        OpenSession::new(self.clone())
    }

    /// Sessions of everybody: list, show, close.
    #[must_use]
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.clone())
    }

    /// A lock to be acquired.
    pub fn lock(&self, name: impl Into<String>) -> Acquire {
        Acquire::new(self.clone(), Claim::on(&LOCKS, name))
    }

    /// Permits of a semaphore to be acquired.
    pub fn semaphore(&self, name: impl Into<String>) -> Acquire {
        Acquire::new(self.clone(), Claim::on(&SEMAPHORES, name))
    }

    /// Semaphores of everybody.
    #[must_use]
    pub fn semaphores(&self) -> Semaphores {
        Semaphores::new(self.clone())
    }

    /// An election: campaign, observe.
    pub fn election(&self, name: impl Into<String>) -> Campaign {
        Campaign::new(self.clone(), name.into())
    }

    /// Elections of everybody.
    #[must_use]
    pub fn elections(&self) -> Elections {
        Elections::new(self.clone())
    }

    /// Locks of everybody: list, show, break, transfer.
    #[must_use]
    pub fn locks(&self) -> Locks {
        Locks::new(self.clone())
    }

    /// A barrier.
    #[must_use]
    pub fn barrier(&self, name: impl Into<String>) -> Barrier {
        Barrier::new(self.clone(), name.into())
    }

    /// Barriers of everybody.
    #[must_use]
    pub fn barriers(&self) -> All<api::Barrier> {
        All::new(self.clone(), "/v1/barriers")
    }

    /// A latch.
    #[must_use]
    pub fn latch(&self, name: impl Into<String>) -> Latch {
        Latch::new(self.clone(), name.into())
    }

    /// Latches of everybody.
    #[must_use]
    pub fn latches(&self) -> All<api::Latch> {
        All::new(self.clone(), "/v1/latches")
    }

    /// A counter.
    #[must_use]
    pub fn counter(&self, name: &str) -> Counter {
        Counter::new(self.clone(), name)
    }

    /// Counters of everybody.
    #[must_use]
    pub fn counters(&self) -> All<api::Counter> {
        All::new(self.clone(), "/v1/counters")
    }

    /// A group.
    #[must_use]
    pub fn group(&self, name: &str) -> Group {
        Group::new(self.clone(), name)
    }

    /// Groups of everybody; members only by [`Coracle::group`].
    #[must_use]
    pub fn groups(&self) -> All<api::Group> {
        All::new(self.clone(), "/v1/groups")
    }

    /// A resource of yours that has its tokens checked here.
    #[must_use]
    pub fn fence(&self, resource: &str) -> FencedResource {
        FencedResource::new(self.clone(), resource)
    }

    /// Resources of everybody.
    #[must_use]
    pub fn fences(&self) -> All<api::Fence> {
        All::new(self.clone(), "/v1/fences")
    }

    /// A queue.
    pub fn queue(&self, name: impl Into<String>) -> Queue {
        Queue::new(self.clone(), name.into())
    }

    /// Queues of everybody.
    #[must_use]
    pub fn queues(&self) -> All<api::queue::Queue> {
        All::new(self.clone(), "/v1/queues")
    }

    /// A service: register an instance, pick one, follow them.
    #[must_use]
    pub fn service(&self, name: impl Into<String>) -> Service {
        Service::new(self.clone(), name.into())
    }

    /// Services of everybody.
    #[must_use]
    pub fn services(&self) -> Services {
        Services::new(self.clone())
    }

    /// A topic, or a pattern over topics.
    pub fn topic(&self, name: impl Into<String>) -> Topic {
        Topic::new(self.clone(), name.into())
    }

    /// Topics of everybody, and patterns that have subscriptions.
    #[must_use]
    pub fn topics(&self) -> All<api::Topic> {
        All::new(self.clone(), "/v1/topics")
    }

    /// Changes of all families on one stream. Without a family: of all.
    pub fn events(&self, family: Option<&str>) -> WatchBuilder<serde_json::Value> {
        let call = Call::get("/v1/events").query_some("family", family);
        WatchBuilder::new(self.clone(), call)
    }

    /// The cluster and its members.
    #[must_use]
    pub fn cluster(&self) -> ClusterApi {
        ClusterApi::new(self.clone())
    }

    /// Roles, users and tokens.
    #[must_use]
    pub fn auth(&self) -> Auth {
        Auth::new(self.clone())
    }

    /// What the server allows. [`Self::limits_v2`] also returns the limits that were added after version 0.1.1.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn limits(&self) -> Result<Limits, Error> {
        self.ask(Call::get("/v1/limits")).await
    }

    /// Version of the answering node.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn version(&self) -> Result<Version, Error> {
        self.ask(Call::get("/version")).await
    }

    /// Whether a node is ready to serve: the lines of its checks.
    ///
    /// # Errors
    /// `not_ready` and the like; see [`Error`].
    pub async fn ready(&self) -> Result<String, Error> {
        let answer = self.send(Call::get("/readyz").query("verbose", "true")).await?;
        Ok(String::from_utf8_lossy(&answer.body).into_owned())
    }

    /// A call of etcd's JSON API that bears being repeated, for `coracle import-etcd`.
    ///
    /// # Errors
    /// What etcd has to say is the `message` among the further members of a problem.
    #[doc(hidden)]
    pub async fn ask_as_of_etcd(&self, path: &str, json: Bytes, token: Option<&str>) -> Result<Bytes, Error> {
        let call = Call::change(reqwest::Method::POST, path).body(json, "application/json");
        let call = token.into_iter().fold(call, |call, token| call.header("authorization", token));
        Ok(self.send(call).await?.body)
    }

    pub(crate) async fn send(&self, call: Call) -> Result<Answer, Error> {
        self.transport.send(&self.traced(call), self.deadline).await
    }

    pub(crate) fn traced(&self, call: Call) -> Call {
        match self.trace {
            Some(trace) => call.header("traceparent", trace.to_string()),
            None => call,
        }
    }

    pub(crate) async fn ask<T: DeserializeOwned>(&self, call: Call) -> Result<T, Error> {
        self.send(call).await?.json()
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }
}

/// Metadata as the API takes it.
pub(crate) type Meta = BTreeMap<String, String>;

/// Changes as streams tell them.
pub(crate) type Events = Vec<Event>;

#[cfg(test)]
mod tests;
