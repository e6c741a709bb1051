//! Leader elections: campaigning, publishing a value as the leader, and observing.

use coracle_api::{Election, Renewed, Resigned, SessionId, Value};
use reqwest::Method;

use crate::call::ApiCall;
use crate::claim_target::{ClaimRoutes, ClaimTarget};
use crate::session::all_pages;
use crate::{Acquire, ClaimGuard, Coracle, Error, ListQuery, WatchBuilder};

pub(crate) static ELECTIONS: ClaimRoutes =
    ClaimRoutes { name: "elections", acquire_verb: "campaign", release_verb: "resign" };

/// A handle to one election. All requests can fail with an [`Error`].
#[derive(Debug, Clone)]
#[doc(alias = "election")]
pub struct Campaign {
    client: Coracle,
    name: String,
}

#[allow(clippy::missing_errors_doc, reason = "documented on the type")]
impl Campaign {
    pub(crate) fn new(client: Coracle, name: String) -> Self {
        Self { client, name }
    }

    /// Starts building a campaign. `value` is published once the candidate is elected. Use [`Acquire::wait`] to wait
    /// for that.
    pub fn campaign(&self, value: impl Into<Value>) -> Acquire {
        Acquire::new(self.client.clone(), ClaimTarget::new(&ELECTIONS, &*self.name)).with_value(value.into())
    }

    /// Publishes a new value as the leader. It succeeds only while `term` is the current term.
    pub async fn proclaim(&self, term: &ClaimGuard, value: impl Into<Value>) -> Result<Renewed, Error> {
        let value = value.into();
        let call = ApiCall::write(Method::POST, self.path("proclaim"))
            .query("session", term.session().id().to_string())
            .query("token", term.token().to_string());
        self.client.request_json(call.body(value.bytes, &value.content_type)).await
    }

    /// Returns the leader, its value and the waiting candidates. `leader` is `None` if there is no leader.
    pub async fn show(&self) -> Result<Election, Error> {
        self.client.request_json(ApiCall::get(self.path(""))).await
    }

    /// Watches the election for changes of the leader and candidates.
    pub fn observe(&self) -> WatchBuilder<Election> {
        WatchBuilder::new(self.client.clone(), ApiCall::get(self.path("")))
    }

    /// Makes a session step down or leave the wait queue. With `rejoin`, it becomes a candidate again, behind all
    /// others of the same priority.
    pub async fn resign(&self, session: SessionId, rejoin: bool) -> Result<Resigned, Error> {
        let call = ClaimTarget::new(&ELECTIONS, &*self.name).release(session).flag("rejoin", rejoin);
        self.client.request_json(call).await
    }

    /// Transfers the leadership to another session.
    pub async fn transfer(&self, from: SessionId, to: SessionId) -> Result<Renewed, Error> {
        let call = ApiCall::write(Method::POST, self.path("transfer"));
        self.client.request_json(call.query("session", from.to_string()).query("to", to.to_string())).await
    }

    fn path(&self, verb: &str) -> String {
        ClaimTarget::new(&ELECTIONS, &*self.name).path(verb)
    }
}

/// The API to list elections.
#[derive(Debug, Clone)]
pub struct Elections {
    client: Coracle,
}

impl Elections {
    pub(crate) fn new(client: Coracle) -> Self {
        Self { client }
    }

    /// Lists the elections that have a leader.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list(&self) -> Result<Vec<Election>, Error> {
        self.list_prefix("").await
    }

    /// Like [`Self::list`], for names that start with `prefix`. It requires permission only on those names.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn list_prefix(&self, prefix: &str) -> Result<Vec<Election>, Error> {
        let prefix = Some(prefix).filter(|it| !it.is_empty());
        all_pages(&self.client, &ApiCall::get("/v1/elections").query_some("prefix", prefix)).await
    }

    /// Starts a request to filter or count elections.
    pub fn query(&self) -> ListQuery<Election> {
        ListQuery::new(&self.client, "/v1/elections")
    }
}
