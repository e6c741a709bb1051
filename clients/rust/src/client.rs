//! The client, [`Coracle`], with one accessor for each resource type.

mod builder;
mod close;
mod endpoint;
mod environment;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::auth::Secret;
use coracle_api::{self as api, ServerLimits, TraceParent, Version};
use serde::de::DeserializeOwned;

pub(crate) use self::close::CloseGuard;
use self::close::Lifecycle;
use crate::call::{ApiCall, MAX_DURATION};
use crate::claim_target::ClaimTarget;
use crate::cleanup::{PendingCleanups, ShutdownCleanup};
use crate::combiner::Combiner;
use crate::keepalive::LossChannels;
use crate::recipes::lock::LOCKS;
use crate::recipes::semaphore::SEMAPHORES;
use crate::renewer::Renewer;
use crate::transport::{CredentialSource, Credentials, SharedTransport, Transport};
use crate::{
    Acquire, All, Auth, Barrier, Campaign, ClusterApi, Counter, Elections, Error, FencedResource, Group, Kv,
    Latch, Locks, OpenSession, Queue, Semaphores, Service, Services, Sessions, TlsOptions, Topic, TxnBuilder,
    WatchBuilder,
};

/// A client of one cluster. Cloning is cheap, and all clones share connections and the current endpoint.
#[derive(Debug, Clone)]
#[doc(alias = "Client")]
pub struct Coracle {
    pub(crate) transport: SharedTransport,
    pub(crate) pending_cleanups: Arc<PendingCleanups>,
    pub(crate) shutdown_cleanup: Arc<ShutdownCleanup>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) loss_channels: Arc<LossChannels>,
    pub(crate) renewer: Arc<Renewer>,
    pub(crate) combiner: Arc<Combiner>,
    pub(crate) warnings: warnings::Warnings,
    deadline: Duration,
    trace: Option<TraceParent>,
    current_trace: fn() -> Option<TraceParent>,
}

/// Configures a [`Coracle`] client. Create it with [`Coracle::builder`].
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Builder {
    endpoints: Vec<String>,
    tls: TlsOptions,
    source: Option<CredentialSource>,
    deadline: Duration,
    attempt_timeout: Duration,
    fail_fast: bool,
    on_waiting: Option<fn(&str)>,
    on_rejected: Option<fn(&str)>,
    current_trace: fn() -> Option<TraceParent>,
    on_token_expiry: Option<fn(coracle_api::Instant)>,
    show_only: bool,
    stale: bool,
    combines_sends: bool,
}

impl Coracle {
    /// Creates a client for the cluster at these base URLs (`http://host:port`), and waits until a node responds.
    ///
    /// # Errors
    /// Fails if a URL is malformed or no node responds within 30 s. Use [`Builder::fail_fast`] to fail sooner.
    pub async fn connect<I>(endpoints: I) -> Result<Self, Error>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let client = Self::builder().endpoints(endpoints).build()?;
        client.version().await?;
        Ok(client)
    }

    /// Returns a builder for a client with custom settings. That client connects on first use.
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
            current_trace: || None,
            on_token_expiry: None,
            show_only: false,
            stale: false,
            combines_sends: true,
        }
    }

    /// Returns a clone with a different deadline per call. The deadline includes retries, but not a requested `wait`.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline: deadline.min(MAX_DURATION), ..self.clone() }
    }

    /// Returns a clone whose calls and streams are part of this trace. Background renewals are not traced.
    #[must_use]
    pub fn with_traceparent(&self, trace: TraceParent) -> Self {
        Self { trace: Some(trace), ..self.clone() }
    }

    /// Returns a client with the same endpoints and settings that authenticates with `token`.
    ///
    /// # Errors
    /// Fails if the token is not a valid HTTP header value.
    pub fn with_token(&self, token: &Secret) -> Result<Self, Error> {
        let credentials = Some(Arc::new(Credentials::new(CredentialSource::Token(token.clone()))?));
        let transport = Transport {
            credentials,
            contact: self.transport.contact.copy(),
            ..self.transport.with_new_connections()
        };
        Ok(Self {
            transport: Arc::new(transport),
            pending_cleanups: Arc::default(),
            shutdown_cleanup: Arc::default(),
            lifecycle: Arc::default(),
            loss_channels: Arc::default(),
            renewer: Arc::default(),
            combiner: Arc::default(),
            warnings: self.warnings.clone(),
            ..*self
        })
    }

    /// Returns the base URL of the current endpoint.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        self.transport.routes.endpoint(self.transport.routes.in_use())
    }

    /// The cluster that this client uses. `None` before the first response.
    #[must_use]
    pub fn cluster_identity(&self) -> Option<coracle_api::ClusterIdentity> {
        self.transport.affinity.chosen()
    }

    /// Returns the key-value API.
    #[must_use]
    pub fn kv(&self) -> Kv {
        Kv::new(self.clone())
    }

    /// Starts building a transaction.
    pub fn txn(&self) -> TxnBuilder {
        TxnBuilder::new(self.clone())
    }

    /// Starts building a session, which is renewed in the background once it is open.
    pub fn session(&self) -> OpenSession {
        OpenSession::new(self.clone())
    }

    /// Returns the API to list, inspect and close any client's sessions.
    #[must_use]
    pub fn sessions(&self) -> Sessions {
        Sessions::new(self.clone())
    }

    /// Starts building a request to acquire a lock.
    pub fn lock(&self, name: impl Into<String>) -> Acquire {
        Acquire::new(self.clone(), ClaimTarget::new(&LOCKS, name))
    }

    /// Starts building a request to acquire permits of a semaphore.
    pub fn semaphore(&self, name: impl Into<String>) -> Acquire {
        Acquire::new(self.clone(), ClaimTarget::new(&SEMAPHORES, name))
    }

    /// Returns the API to inspect and manage semaphores.
    #[must_use]
    pub fn semaphores(&self) -> Semaphores {
        Semaphores::new(self.clone())
    }

    /// Returns a handle to campaign in or observe an election.
    pub fn election(&self, name: impl Into<String>) -> Campaign {
        Campaign::new(self.clone(), name.into())
    }

    /// Returns the API to list elections.
    #[must_use]
    pub fn elections(&self) -> Elections {
        Elections::new(self.clone())
    }

    /// Returns the API to list, inspect, break and transfer locks.
    #[must_use]
    pub fn locks(&self) -> Locks {
        Locks::new(self.clone())
    }

    /// Returns a handle to a barrier.
    #[must_use]
    pub fn barrier(&self, name: impl Into<String>) -> Barrier {
        Barrier::new(self.clone(), name.into())
    }

    /// Returns the API to list, watch and delete barriers.
    #[must_use]
    pub fn barriers(&self) -> All<api::Barrier> {
        All::new(self.clone(), "/v1/barriers")
    }

    /// Returns a handle to a latch.
    #[must_use]
    pub fn latch(&self, name: impl Into<String>) -> Latch {
        Latch::new(self.clone(), name.into())
    }

    /// Returns the API to list, watch and delete latches.
    #[must_use]
    pub fn latches(&self) -> All<api::Latch> {
        All::new(self.clone(), "/v1/latches")
    }

    /// Returns a handle to a counter.
    #[must_use]
    pub fn counter(&self, name: &str) -> Counter {
        Counter::new(self.clone(), name)
    }

    /// Returns the API to list, watch and delete counters.
    #[must_use]
    pub fn counters(&self) -> All<api::Counter> {
        All::new(self.clone(), "/v1/counters")
    }

    /// Returns a handle to a group.
    #[must_use]
    pub fn group(&self, name: &str) -> Group {
        Group::new(self.clone(), name)
    }

    /// Returns the API to list and watch groups. Use [`Coracle::group`] to see a group's members.
    #[must_use]
    pub fn groups(&self) -> All<api::Group> {
        All::new(self.clone(), "/v1/groups")
    }

    /// Returns a handle that checks fencing tokens for an external resource.
    #[must_use]
    pub fn fence(&self, resource: &str) -> FencedResource {
        FencedResource::new(self.clone(), resource)
    }

    /// Returns the API to list, watch and delete fences.
    #[must_use]
    pub fn fences(&self) -> All<api::Fence> {
        All::new(self.clone(), "/v1/fences")
    }

    /// Returns a handle to a queue.
    pub fn queue(&self, name: impl Into<String>) -> Queue {
        Queue::new(self.clone(), name.into())
    }

    /// Returns the API to list and watch queues.
    #[must_use]
    pub fn all_queues(&self) -> All<api::queue::QueueInfo> {
        All::new(self.clone(), "/v1/queues")
    }

    /// Returns a handle to register, pick and watch the instances of a service.
    #[must_use]
    pub fn service(&self, name: impl Into<String>) -> Service {
        Service::new(self.clone(), name.into())
    }

    /// Returns the API to list services.
    #[must_use]
    pub fn services(&self) -> Services {
        Services::new(self.clone())
    }

    /// Returns a handle to a topic or a topic pattern.
    pub fn topic(&self, name: impl Into<String>) -> Topic {
        Topic::new(self.clone(), name.into())
    }

    /// Returns the API to list and watch topics, and patterns that have subscriptions.
    #[must_use]
    pub fn topics(&self) -> All<api::Topic> {
        All::new(self.clone(), "/v1/topics")
    }

    /// Watches all changes to some resource types, such as `locks` or `locks,queues`, or with `None` to all types.
    pub fn events(&self, family: Option<&str>) -> WatchBuilder<serde_json::Value> {
        let call = ApiCall::get("/v1/events").query_some("family", family);
        WatchBuilder::new(self.clone(), call)
    }

    /// Returns the API for cluster status, membership and maintenance.
    #[must_use]
    pub fn cluster(&self) -> ClusterApi {
        ClusterApi::new(self.clone())
    }

    /// Returns the API for roles, users and access tokens.
    #[must_use]
    pub fn auth(&self) -> Auth {
        Auth::new(self.clone())
    }

    /// Returns the server's limits.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn server_limits(&self) -> Result<ServerLimits, Error> {
        self.request_json(ApiCall::get("/v1/limits")).await
    }

    /// Returns the version of the responding node.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn version(&self) -> Result<Version, Error> {
        self.request_json(ApiCall::get("/version")).await
    }

    /// Checks that a node is ready to serve, and returns its readiness checks, one per line.
    ///
    /// # Errors
    /// `not_ready` if a check fails. See [`Error`] for other failures.
    pub async fn ready(&self) -> Result<String, Error> {
        let response = self.send(ApiCall::get("/readyz").query("verbose", "true")).await?;
        Ok(String::from_utf8_lossy(&response.body).into_owned())
    }

    /// Sends a request that is safe to retry to etcd's JSON API. Used by `coracle import-etcd`.
    ///
    /// # Errors
    /// For an error from etcd, its text is the problem's extra field `message`.
    #[doc(hidden)]
    pub async fn ask_as_of_etcd(&self, path: &str, json: Bytes, token: Option<&str>) -> Result<Bytes, Error> {
        let call = ApiCall::write(reqwest::Method::POST, path).body(json, "application/json");
        let call = token.into_iter().fold(call, |call, token| call.header("authorization", token));
        Ok(self.send(call).await?.body)
    }

    /// Reads a path of etcd's v2 API, or with `form` writes it. For `coracle import-etcd`.
    ///
    /// # Errors
    /// As for any request.
    #[doc(hidden)]
    pub async fn call_etcd_v2(&self, path: &str, form: Option<Bytes>) -> Result<Bytes, Error> {
        let call = match form {
            Some(form) => {
                ApiCall::write(reqwest::Method::PUT, path).body(form, "application/x-www-form-urlencoded")
            }
            None => ApiCall::get(path).flag("recursive", true).flag("quorum", true),
        };
        Ok(self.send(call).await?.body)
    }

    pub(crate) fn traced(&self, call: ApiCall) -> ApiCall {
        match self.trace.or_else(self.current_trace) {
            Some(trace) => call.header("traceparent", trace.to_string()),
            None => call,
        }
    }

    pub(crate) async fn request_json<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T, Error> {
        self.send(call).await?.json()
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }
}

/// Application-defined metadata.
pub(crate) type Meta = BTreeMap<String, String>;

#[cfg(test)]
mod tests;
